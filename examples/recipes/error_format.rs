use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, middleware::map_response};

fn with_error_format(app: Router) -> Router {
    app.layer(map_response(async |response: Response| {
        let Some(error) = response.extensions().get::<distlock::LockError>() else { return response };
        eprintln!("{error}"); // Do not send this: it names the key and its holder.
        let body = serde_json::json!({"error": response.status().canonical_reason()});
        // Keep `Retry-After`, CORS headers and cookies. Remove only what describes the old body.
        let (mut parts, _) = response.into_parts();
        for name in [CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG] {
            parts.headers.remove(name);
        }
        (parts, Json(body)).into_response()
    }))
}
