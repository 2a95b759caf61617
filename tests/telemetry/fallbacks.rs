//! An error that no retry cures is logged when a fallback or a response takes its place.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use distlock::layer::{LockCallsLayer, LockLayer};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key};
use testkit::{RedisServer, eventually, http, patient};
use tower::{Layer, ServiceExt, service_fn};

use crate::log::{about, warnings};

#[distributed_lock(key = "mail:<org>", wait = "0s", fallback = Ok(false))]
async fn mail(org: &str) -> Result<bool, LockError> {
    Ok(true)
}

/// The one line that was logged since the last call has all these `words`.
#[track_caller]
fn assert_logged(words: &[&str]) {
    let lines = std::mem::take(&mut *warnings());
    assert!(lines.len() == 1 && words.iter().all(|it| lines[0].contains(it)), "{lines:?}");
}

#[tokio::test]
async fn missing_client_is_logged_if_a_fallback_replaces_the_error() {
    #[distributed_lock(key = "owned:<org>", fallback = org, on_lost = "signal")]
    async fn owned(org: String) -> String {
        String::new()
    }
    #[distributed_lock(keys = ["a", "b"], name = "pair", fallback_with = |_| false)]
    async fn pair() -> bool {
        true
    }
    #[distributed_lock(key = "plain", fallback = false)]
    fn plain() -> bool {
        true
    }
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());

    mail("acme").await.unwrap_err();
    assert_eq!(about(""), [""; 0]);
    assert_eq!(owned("acme".to_owned()).await, "acme");
    assert_logged(&["ERROR", "distlock.lock=owned:<org>", "install_default()"]);
    assert!(!pair().await);
    assert_logged(&["ERROR", "distlock.lock=pair"]);
    assert!(!plain());
    assert_logged(&["ERROR", "distlock.lock=plain"]);
}

#[tokio::test]
async fn bad_input_and_a_shutdown_are_warnings_and_other_mistakes_are_errors() {
    #[distributed_lock(key = LockKey::literal("mail:<org>"), fallback = Ok(false))]
    async fn never_valid() -> Result<bool, LockError> {
        Ok(true)
    }
    #[distributed_lock(key = "short", lease = Duration::ZERO, fallback_with = |_| Ok(false))]
    async fn short() -> Result<bool, LockError> {
        Ok(true)
    }
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).not_reentrant().build().unwrap();

    let calls = async {
        assert!(!mail("").await.unwrap());
        assert_logged(&["WARN", "distlock.lock=mail:<org>", "is empty"]);
        assert!(!never_valid().await.unwrap());
        assert_logged(&["ERROR", "write lock_key!"]);
        assert!(!short().await.unwrap());
        assert_logged(&["ERROR", "distlock.lock=short", "at least 100ms"]);
        store.insert_foreign_type("mail:data");
        assert!(!mail("data").await.unwrap());
        assert_logged(&["ERROR", "distlock.lock=mail:<org>", "use another key"]);
        let nested = locks.lock(LockKey::literal("mail:acme")).run(|_| mail("acme"));
        assert!(!nested.await.unwrap().unwrap());
        assert_logged(&["ERROR", "distlock.lock=mail:<org>", "not reentrant"]);
        locks.shutdown(Duration::from_secs(20)).await.unwrap();
        assert!(!mail("acme").await.unwrap());
        assert_logged(&["WARN", "shut down"]);
    };
    locks.scope_default(calls).await;
}

#[tokio::test(start_paused = true)]
async fn busy_lock_an_outage_a_stopped_locked_function_and_a_returned_error_add_no_line() {
    #[distributed_lock(key = "hangs", max_hold = "1s", fallback_with = |_| false)]
    async fn hangs() -> bool {
        pending().await
    }
    #[distributed_lock(key = "returns")]
    async fn returns() -> Result<(), LockError> {
        Ok(())
    }
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();

    returns().await.unwrap_err();
    let guard = locks.lock(LockKey::literal("mail:acme")).acquire().await.unwrap();
    assert!(!locks.scope_default(mail("acme")).await.unwrap());
    guard.release().await.unwrap();
    assert_eq!(about(""), [""; 0]);

    assert!(!locks.scope_default(hangs()).await);
    store.go_down();
    assert!(!locks.scope_default(mail("acme")).await.unwrap());
    assert_eq!(about("distlock.lock="), [""; 0]);
}

#[tokio::test]
async fn flood_of_bad_input_is_counted_and_hides_no_mistake() {
    #[distributed_lock(key = "mail:<org>", fallback_with = |_| Ok(false))]
    async fn mail(org: &str) -> Result<bool, LockError> {
        Ok(true)
    }
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();

    for _ in 0..300 {
        locks.scope_default(mail("")).await.unwrap();
    }
    for _ in 0..300 {
        mail("acme").await.unwrap();
    }

    for (level, each) in [("WARN", "is empty"), ("ERROR", "install_default()")] {
        let count = |line: &String| line.split("calls=").nth(1).unwrap().trim().parse::<usize>();
        let counted = || about(&format!("{level} message=more")).iter().flat_map(count).sum();
        eventually("each call is logged or counted", Duration::from_secs(30), async || {
            about(each).len().saturating_add(counted()) == 300
        })
        .await;
        assert!((1..100).contains(&about(each).len()));
    }
}

#[tokio::test]
async fn missing_permission_is_an_error_behind_a_fallback_and_both_layers() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "resetkeys"]);
    let locks = patient(server.url()).wait(Duration::from_mins(1)).build().unwrap();

    assert!(!locks.scope_default(mail("acme")).await.unwrap());
    let layer = LockCallsLayer::new(&locks, |id: &u8| lock_key!("call:<id>"), |_| Ok(false));
    let service = layer.layer(service_fn(async |_: u8| Ok::<_, Infallible>(true)));
    assert_eq!(service.oneshot(7).await, Ok(false));
    let app = Router::new().route("/", post(async || ())).layer(LockLayer::new(&locks, "route"));
    assert_eq!(app.oneshot(http::post("/")).await.unwrap().status(), 503);

    for name in ["mail:<org>", "call:<id>", "route"] {
        let lines = about(&format!("distlock.lock={name} "));
        assert!(lines.len() == 1 && lines[0].starts_with("ERROR"), "{name}: {:?}", about(""));
    }
}
