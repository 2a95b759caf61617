//! `LockLayer` in an axum server, on a real socket.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::{Router, routing::post};
use distlock::LockClient;
use distlock::layer::LockLayer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::store::{Store, has_waiter, is_held, key};
use crate::waiting::{LONG, eventually};

crate::on_both_stores!(
    route_answers_423_while_another_request_holds_its_key,
    serve_finishes_a_running_request_and_releases_its_lock,
);

async fn route_answers_423_while_another_request_holds_its_key(store: Store) {
    let (locks, proceed) = (store.client().await, Arc::new(Notify::new()));
    let (listener, address) = listen().await;
    tokio::spawn(axum::serve(listener, app(&locks, Arc::clone(&proceed))).into_future());
    let first = tokio::spawn(buy(address));
    eventually("the first request holds the lock", async || is_held(&locks).await).await;

    assert_eq!(buy(address).await, "HTTP/1.1 423 Locked");

    proceed.notify_one();
    assert_eq!(first.await.unwrap(), "HTTP/1.1 200 OK");
    eventually("the lock is released", async || !is_held(&locks).await).await;
}

async fn serve_finishes_a_running_request_and_releases_its_lock(store: Store) {
    let (locks, other) = (store.client().await, store.client().await);
    let proceed = Arc::new(Notify::new());
    let (listener, address) = listen().await;
    let server = axum::serve(listener, app(&locks, Arc::clone(&proceed)));
    let request = tokio::spawn(buy(address));
    let stop = eventually("the request holds the lock", async || is_held(&other).await);
    let competitor = other.clone();

    let serving = locks.serve(stop, LONG, |closing| {
        server.with_graceful_shutdown(async move {
            closing.await;
            let waiting = competitor.lock(key()).wait(Duration::from_secs(1)).acquire();
            waiting.await.expect_err("the request keeps its lock during the shutdown");
            // The competitor leaves the queue in the background. Until then, a release would grant it the lock.
            while has_waiter(&competitor).await {
                tokio::task::yield_now().await;
            }
            proceed.notify_one();
        })
    });
    serving.await.unwrap();

    assert!(!is_held(&other).await);
    assert_eq!(request.await.unwrap(), "HTTP/1.1 200 OK");
}

/// One route under a try-lock, whose handler waits for `proceed`.
fn app(locks: &LockClient, proceed: Arc<Notify>) -> Router {
    let lock = LockLayer::new(locks, "stock:<sku_id>").wait(Duration::ZERO);
    let handler = move || proceed.notified_owned();
    Router::new().route("/{sku_id}", post(handler).route_layer(lock))
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Sends a request for the SKU 7, and returns the status line of the response.
async fn buy(address: SocketAddr) -> String {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(b"POST /7 HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    response.lines().next().unwrap_or_default().to_owned()
}
