use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode};
use distlock::{LockError, layer::FinishLayer};
use tower_http::timeout::TimeoutLayer;

/// The last layer is the outermost: the timeout answers the client, and the handler goes on.
pub fn with_layers(routes: Router, timeout: Duration) -> Router {
    let timeout = TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, timeout);
    routes.layer(FinishLayer::new()).layer(timeout)
}

#[derive(Debug)]
pub enum Error {
    /// The database refused the write for this id. A retry may succeed.
    Refused(i64),
    Other(Box<dyn std::error::Error + Send + Sync>),
}

impl<E: std::error::Error + Send + Sync + 'static> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Other(Box::new(error))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Self::Refused(id) => {
                tracing::warn!(id, "write refused: another writer has changed the row");
                (StatusCode::SERVICE_UNAVAILABLE, [("retry-after", "1")]).into_response()
            }
            Self::Other(error) => match error.downcast::<LockError>() {
                Ok(error) => error.into_response(), // 423 if the lock is busy, 500 if it was lost
                Err(error) => {
                    tracing::error!(%error, "request failed");
                    StatusCode::INTERNAL_SERVER_ERROR.into_response()
                }
            },
        }
    }
}
