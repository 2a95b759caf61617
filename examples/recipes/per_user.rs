use axum::http::StatusCode;
use distlock::layer::{LockLayer, RequestHead};
use distlock::{LockClient, lock_key};

#[derive(Clone)]
struct User {
    id: u64,
}

fn per_user(locks: &LockClient) -> LockLayer {
    LockLayer::with_key(locks, |request: &RequestHead<'_>| {
        let user = request.extensions().get::<User>();
        let user = user.ok_or_else(|| request.reject(StatusCode::UNAUTHORIZED))?;
        Ok(lock_key!("user:lock:<user.id>"))
    })
}
