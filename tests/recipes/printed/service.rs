use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use distlock::LockError;
use distlock::layer::FinishLayer;
use tower_http::timeout::TimeoutLayer;

/// The last layer is the outermost: the timeout answers the client, and the handler goes on.
pub fn with_layers(routes: Router, timeout: Duration) -> Router {
    routes
        .layer(FinishLayer::new())
        .layer(TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, timeout))
}

/// Any error of a handler.
pub struct Error(Box<dyn std::error::Error + Send + Sync>);

impl<E: std::error::Error + Send + Sync + 'static> From<E> for Error {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self.0.downcast::<LockError>() {
            Ok(error) => error.into_response(), // 423 if the lock is busy, 503 if it was lost
            Err(error) => {
                tracing::error!(%error, "request failed");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}
