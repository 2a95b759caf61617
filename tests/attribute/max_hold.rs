//! A `max_hold` that is shorter than the inherited lease, at every entrance.

use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use distlock::layer::LockLayer;
use distlock::{
    LockClient, LockError, LockErrorKind, LockKey, LockRequest, distributed_lock, lock_template,
};
use testkit::http;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

const LIMIT: Duration = Duration::from_secs(5);

lock_template! {
    CAPPED = "capped", max_hold = "5s";
    LEASED = "leased", lease = "1m"
}

#[tokio::test(start_paused = true)]
async fn attribute_cancels_the_locked_function_at_max_hold() {
    #[distributed_lock(key = "report", max_hold = "5s")]
    async fn hangs() -> Result<(), LockError> {
        pending().await
    }
    let start = Instant::now();

    let error = LockClient::in_memory().scope_default(hangs()).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
    assert!((LIMIT * 9 / 10..=LIMIT).contains(&start.elapsed()));
}

#[tokio::test(start_paused = true)]
async fn lease_of_the_default_the_client_or_a_template_is_cut() {
    let builder = || LockClient::builder().url("memory:");
    let plain = builder().build().unwrap();
    let leased = builder().lease(LIMIT * 4).build().unwrap();
    let capped = builder().max_hold(LIMIT).build().unwrap();

    assert_eq!(lease(&plain, key(), |it| it.max_hold(LIMIT)).await, LIMIT);
    assert_eq!(lease(&leased, key(), |it| it.max_hold(LIMIT)).await, LIMIT);
    assert_eq!(lease(&plain, LEASED.key(), |it| it.max_hold(LIMIT)).await, LIMIT);
    assert_eq!(lease(&leased, CAPPED.key(), |it| it).await, LIMIT);
    assert_eq!(lease(&capped, key(), |it| it).await, LIMIT);
    assert_eq!(lease(&capped, key(), |it| it.max_hold(LIMIT * 4)).await, LIMIT * 2);
    capped.check().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn route_is_served() {
    let lock = LockLayer::new(&LockClient::in_memory(), "report").max_hold(LIMIT);
    let app = Router::new().route("/", post(async || ())).route_layer(lock);

    assert_eq!(app.oneshot(http::post("/")).await.unwrap().status(), 200);
}

#[tokio::test(start_paused = true)]
async fn several_keys_and_a_job_are_accepted() {
    let locks = LockClient::in_memory();
    locks.lock_all([key(), LEASED.key()]).max_hold(LIMIT).run(|_| async {}).await.unwrap();

    let job = locks.job(key()).every(LIMIT * 2).max_hold(LIMIT).run(|_| async {});
    timeout(LIMIT * 4, job).await.expect_err("the job keeps running");
}

#[tokio::test(start_paused = true)]
async fn limit_below_the_minimum_or_below_its_own_lease_is_refused() {
    let request = || LockClient::in_memory().lock(key());
    let builder = LockClient::builder().url("memory:").lease(LIMIT * 2).max_hold(LIMIT);
    for (error, words) in [
        (request().max_hold(Duration::from_millis(99)).acquire().await.unwrap_err(), "100ms"),
        (request().lease(LIMIT * 2).max_hold(LIMIT).acquire().await.unwrap_err(), "(10s)"),
        (request().max_hold(LIMIT).lease(LIMIT * 2).acquire().await.unwrap_err(), "(10s)"),
        (builder.build().unwrap_err(), "(10s)"),
    ] {
        let text = error.to_string();
        assert!(text.starts_with("max_hold is") && text.contains(words), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn nested_max_hold_limits_each_step_and_not_their_sum() {
    #[distributed_lock(key = "report")]
    async fn report(steps: &[Duration]) -> Result<(), LockError> {
        for &length in steps {
            step(length).await?;
        }
        Ok(())
    }
    #[distributed_lock(key = "report", max_hold = "5s")]
    async fn step(length: Duration) -> Result<(), LockError> {
        sleep(length).await;
        Ok(())
    }
    let locks = LockClient::in_memory();

    locks.scope_default(report(&[LIMIT / 2; 10])).await.unwrap();
    let error = locks.scope_default(report(&[LIMIT / 2, LIMIT * 2])).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::HoldLimit, "{error}");
    assert!(locks.holder(key()).await.unwrap().is_some(), "the step's write may be in flight");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(locks.holder(key()).await.unwrap(), None);
}

fn key() -> LockKey {
    LockKey::literal("report")
}

/// The lease that the store has for a request with these options.
async fn lease(
    locks: &LockClient,
    key: LockKey,
    options: fn(LockRequest) -> LockRequest,
) -> Duration {
    let holder = options(locks.lock(&key)).run(|_| locks.holder(key)).await.unwrap();
    holder.unwrap().unwrap().1
}
