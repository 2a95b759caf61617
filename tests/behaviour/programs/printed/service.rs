use std::env;
use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use distlock::jobs::Tick;
use distlock::{LockClient, LockError, LockKey};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let mut terminate = signal(SignalKind::terminate())?;
    let locks = LockClient::builder().url(env::var("LOCKS_URL")?).build()?;
    locks.install_default()?; // Functions with #[distributed_lock] use this client.
    let listener = TcpListener::bind(env::var("ADDRESS")?).await?;

    let hour = Duration::from_secs(3600);
    let job = locks.job(LockKey::literal("jobs:tidy")).every(hour).max_lateness(hour);
    let job = tokio::spawn(job.run(tidy));

    let app = Router::new().route("/buy", post(buy)).with_state(locks.clone());
    let (close_listener, closed) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = closed.await });
    let server = tokio::spawn(server.into_future());

    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    locks.drain(); // 1
    drop(close_listener); // 2
    let in_flight = async { tokio::join!(server, locks.drained()) };
    let finished = timeout(Duration::from_secs(20), in_flight).await; // 3
    locks.shutdown(Duration::from_secs(5)).await?; // 4

    match finished {
        Ok((served, ())) => served??,
        Err(_) => eprintln!("requests or a job were still running after 20 seconds"),
    }
    Ok(job.await??)
}

async fn buy(State(locks): State<LockClient>) -> Result<&'static str, LockError> {
    let stock = locks.lock(LockKey::literal("stock")).wait(Duration::from_secs(15));
    stock.run(|_held| async { "bought" }).await
}

async fn tidy(_tick: Tick) {
    println!("tidying up");
    sleep(Duration::from_secs(2)).await;
    println!("all tidy");
}
