//! Responses while the store has not yet answered the release.

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::{Hold, LockLayer};
use distlock::settings::Release;
use futures_util::FutureExt;
use http_body::Body;
use http_body_util::BodyExt;
use testkit::scripts::{RELEASE, call_of};
use testkit::{Proxy, RedisServer, patient, unique_key};
use tokio::time::timeout;
use tower::ServiceExt;

use crate::kit::{LONG, SOON, ask, post};

async fn start(adjust: fn(LockLayer) -> LockLayer) -> (Proxy, Router) {
    let proxy = Proxy::start(RedisServer::shared().address());
    let locks = patient(proxy.url()).response_timeout(LONG).wait(LONG).connect().await.unwrap();
    let layer = adjust(LockLayer::new(&locks, unique_key("layer")));
    (proxy, Router::new().route("/", on_post(async || "sold").route_layer(layer)))
}

#[tokio::test]
async fn response_does_not_wait_for_a_release_in_the_background() {
    let (proxy, app) = start(|layer| layer.release(Release::Background)).await;
    let release = proxy.hold_next_reply(&call_of(RELEASE));

    let answer = timeout(SOON, ask(&app, post("/"))).await.expect("it does not wait");

    assert_eq!(answer.text(), "sold");
    release.reached().await;
}

#[tokio::test]
async fn last_frame_that_waits_for_the_release_counts_in_the_size_of_the_body() {
    let (proxy, app) = start(|layer| layer.hold(Hold::UntilBodyEnd)).await;
    let release = proxy.hold_next_reply(&call_of(RELEASE));
    let mut body = app.oneshot(post("/")).await.unwrap().into_body();

    assert!(body.frame().now_or_never().is_none());
    assert_eq!(body.size_hint().exact(), Some(4));

    release.reached().await;
    release.open();
    assert_eq!(body.collect().await.unwrap().to_bytes(), "sold");
}
