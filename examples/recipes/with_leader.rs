use std::{io, time::Duration};

use axum::{Router, serve::Serve};
use distlock::{LockClient, LockKey, tasks::Closing};
use tokio::{net::TcpListener, time::sleep};

async fn relay(closing: Closing) {
    loop {
        tokio::select! {
            biased;
            () = closing.clone() => return,
            () = sleep(Duration::from_secs(1)) => println!("relaying one message"),
        }
    }
}

/// Pass `|closing| serve_and_relay(&locks, api, closing)` to `serve`.
async fn serve_and_relay(
    locks: &LockClient,
    api: Serve<TcpListener, Router, Router>, // From `axum::serve(listener, router)`.
    closing: Closing,
) -> io::Result<()> {
    let api = api.with_graceful_shutdown(closing.clone());
    let leader = locks.leader(LockKey::literal("leader:relay")).run(|_| relay(closing.clone()));
    tokio::try_join!(api, async { leader.await.map_err(io::Error::other) }).map(|_| ())
}
