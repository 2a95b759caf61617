use std::{future::Future, time::Duration};

use axum::{Router, serve::Serve};
use distlock::{LockClient, LockError, tasks::Closing};
use tokio::net::TcpListener;

async fn serve_both(
    locks: &LockClient,
    stop: impl Future,
    api: Serve<TcpListener, Router, Router>, // From `axum::serve(listener, router)`.
    admin: Serve<TcpListener, Router, Router>,
) -> Result<(), LockError> {
    let servers = async |closing: Closing| {
        let api = api.with_graceful_shutdown(closing.clone());
        let admin = admin.with_graceful_shutdown(closing);
        tokio::try_join!(api, admin).map(|_| ())
    };
    locks.serve(stop, Duration::from_secs(25), servers).await
}
