use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use distlock::LockClient;
use distlock::page::LocksPage;

/// `secret` is `name:password` in Base64, from your store of secrets.
fn admin(locks: &LockClient, secret: &str) -> Router {
    assert!(secret.len() >= 32, "the page for operators needs a long, random password");
    let check = from_fn_with_state(format!("Basic {secret}"), only_operators);
    Router::new().nest_service("/admin/locks", LocksPage::behind_authorisation(locks)).layer(check)
}

async fn only_operators(State(right): State<String>, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION).map_or(&[][..], |value| value.as_bytes());
    // All bytes are compared, so that the time of a refusal gives none of them away.
    let wrong_bits = right.bytes().zip(given).fold(0, |bits, (one, other)| bits | (one ^ other));
    if given.len() == right.len() && wrong_bits == 0 {
        return next.run(request).await;
    }
    (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Basic realm=\"locks\"")]).into_response()
}
