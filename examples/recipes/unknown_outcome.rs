use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode, middleware::map_response};
use distlock::LockErrorKind::{HoldLimit, Lost, ShutDown};

fn without_retries(app: Router) -> Router {
    app.layer(map_response(async |response: Response| {
        match response.extensions().get::<distlock::LockError>() {
            Some(error) if matches!(error.kind(), Lost { .. } | HoldLimit | ShutDown) => {
                eprintln!("{error}"); // Log it, because an alert on 5xx statuses misses a 422.
                (StatusCode::UNPROCESSABLE_ENTITY, "The outcome is unknown.").into_response()
            }
            _ => response,
        }
    }))
}
