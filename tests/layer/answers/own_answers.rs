//! Statuses that the user's code chooses, or asks for.

use axum::Router;
use axum::response::IntoResponse;
use axum::routing::post as on_post;
use distlock::layer::{LockLayer, RequestHead};
use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use http::StatusCode;

use crate::kit::{ask, grpc, post};

pub(crate) fn rejecting(status: StatusCode) -> Router {
    let key = move |request: &RequestHead<'_>| Err::<LockKey, _>(request.reject(status));
    let lock = LockLayer::with_key(&LockClient::in_memory(), key);
    Router::new().route("/cart", on_post(async || "the handler ran").route_layer(lock))
}

#[tokio::test]
async fn key_function_rejects_with_a_status_of_its_own() {
    for (status, grpc_status) in [
        (400, "3"),
        (401, "16"),
        (403, "7"),
        (404, "5"),
        (409, "10"),
        (418, "9"),
        (429, "8"),
        (502, "13"),
        (504, "4"),
    ] {
        let app = rejecting(StatusCode::from_u16(status).unwrap());

        let answer = ask(&app, post("/cart")).await;

        assert_eq!(answer.status, status);
        assert!(String::from_utf8_lossy(&answer.body).contains("urn:distlock:rejected"));
        assert_eq!(ask(&app, grpc("/cart")).await.headers["grpc-status"], grpc_status);
    }
}

#[tokio::test]
async fn rejection_never_looks_like_a_success() {
    assert_eq!(ask(&rejecting(StatusCode::OK), post("/cart")).await.status, 500);
}

#[test]
fn status_of_an_error_is_that_of_its_response() {
    for (kind, status) in [
        (LockErrorKind::InvalidKey, 400),
        (LockErrorKind::Timeout, 423),
        (LockErrorKind::QueueFull, 429),
        (LockErrorKind::ForeignValue, 500),
        (LockErrorKind::Lost { completed: false }, 500),
    ] {
        let error = LockError::from_kind(kind);
        assert_eq!((error.kind(), error.http_status()), (kind, status));
        assert_eq!(error.into_response().status(), status);
    }
}
