//! The manual's `max_hold` limits how long a streamed response keeps its lock.

use std::io;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::get as on_get;
use futures_util::stream;
use http_body_util::BodyExt;
use testkit::http::{Connection, Version, serve};
use testkit::{RedisServer, Store, eventually, patient};
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

use crate::kit::{LONG, SOON, get};

include!("../../recipes/printed/download.rs");

fn endless(lock: LockLayer) -> Router {
    let chunk = || io::Result::Ok(Bytes::from_static(&[0; 8192]));
    let export = async move || Body::from_stream(stream::repeat_with(chunk));
    Router::new().route("/", on_get(export).route_layer(lock))
}

#[tokio::test(start_paused = true)]
async fn unread_body_keeps_its_lock_until_max_hold() {
    let store = Store::memory();
    let _unread = endless(lock(&store.client())).oneshot(get("/")).await.unwrap();

    sleep(Duration::from_secs(299)).await;
    assert!(store.owner_of("export").await.is_some());
    sleep(Duration::from_secs(2)).await;
    assert_eq!(store.owner_of("export").await, None);
}

#[tokio::test(start_paused = true)]
async fn max_hold_also_cuts_off_a_healthy_download() {
    let (app, start) = (endless(lock(&LockClient::in_memory())), Instant::now());
    let mut body = app.oneshot(get("/")).await.unwrap().into_body();

    while body.frame().await.unwrap().is_ok() && start.elapsed() < 10 * LONG {
        sleep(Duration::from_secs(1)).await;
    }

    assert_eq!(start.elapsed().as_secs(), 300);
}

#[tokio::test]
async fn http_client_that_stops_reading_loses_its_lock_on_redis() {
    let download = async |version| {
        let server = RedisServer::start();
        let locks = patient(server.url()).wait(LONG).connect().await.unwrap();
        let address = serve(endless(lock(&locks).max_hold(SOON))).await;
        let mut connection = Connection::open(address, version).await;
        let paused = connection.send(get("/")).await.unwrap();
        let is_locked = || server.run::<bool>(&["EXISTS", "export"]);
        assert!(is_locked());

        eventually("the lock is free", LONG, async || !is_locked()).await;

        paused.into_body().collect().await.expect_err("the download is cut off");
    };
    tokio::join!(download(Version::Http1), download(Version::Http2));
}
