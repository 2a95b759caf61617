//! HTTP clients that leave a streamed response, and ask again.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use distlock::LockClient;
use distlock::layer::{Hold, LockLayer};
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use tokio::time::sleep;
use tower::ServiceExt;

use crate::shop::ms;

/// Sends its end mark after a second, and ends a moment later.
async fn answer() -> Body {
    let frames = stream::iter([(1_000, "[DONE]"), (1, "\n")]).then(async |(delay, text)| {
        sleep(ms(delay)).await;
        Ok::<_, Infallible>(text)
    });
    Body::from_stream(frames)
}

#[tokio::test(start_paused = true)]
async fn client_that_leaves_at_the_end_mark_is_served_again_without_a_wait() {
    let layer = LockLayer::new(&LockClient::in_memory(), "chat");
    let layer = layer.hold(Hold::UntilBodyEnd).wait(Duration::ZERO);
    let app = Router::new().route("/", post(answer).route_layer(layer));
    let ask = async || app.clone().oneshot(testkit::http::post("/")).await.unwrap();
    ask().await.into_body().collect().await.unwrap();

    for request in 0..20 {
        sleep(ms(200)).await;
        let response = ask().await;

        assert_eq!(response.status(), 200, "request {request}");
        let mut body = response.into_body();
        body.frame().await.unwrap().unwrap();
        // A server asks for the next frame before it notices that its client has left.
        assert!(body.frame().now_or_never().is_none());
    }
}
