//! `#[distributed_lock]`: each value of the options that offer a choice, and which setting takes
//! precedence.

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{HeldLock, LockClient, LockError, LockErrorKind, distributed_lock};
use tokio::time::sleep;

use super::client_without_server;

/// A client, and its store so that a test can remove locks.
fn shop() -> (LockClient, MemoryStore) {
    let store = MemoryStore::new();
    (LockClient::builder().memory_store(store.clone()).build().unwrap(), store)
}

/// Like `shop`, but the client is strict, not reentrant, and does not wait.
fn strict_shop() -> (LockClient, MemoryStore) {
    let store = MemoryStore::new();
    let builder = LockClient::builder().memory_store(store.clone());
    (builder.strict().not_reentrant().wait(Duration::ZERO).build().unwrap(), store)
}

fn kind<T: std::fmt::Debug>(outcome: Result<T, LockError>) -> LockErrorKind {
    outcome.unwrap_err().kind()
}

/// Removes `key`, sleeps until a renewal has noticed, and returns whether `held` reports the loss.
async fn lose(store: &MemoryStore, key: &str, held: &HeldLock) -> bool {
    store.remove(key);
    sleep(Duration::from_secs(30)).await;
    held.is_lost()
}

#[distributed_lock(key = "option:on_lost:default", client = client, guard = held)]
async fn by_default(client: &LockClient, store: &MemoryStore) -> Result<bool, LockError> {
    Ok(lose(store, "option:on_lost:default", &held).await)
}

#[distributed_lock(
    key = "option:on_lost:cancel",
    client = client,
    guard = held,
    on_lost = "cancel"
)]
async fn cancelled(client: &LockClient, store: &MemoryStore) -> Result<bool, LockError> {
    Ok(lose(store, "option:on_lost:cancel", &held).await)
}

#[distributed_lock(
    key = "option:on_lost:signal",
    client = client,
    guard = held,
    on_lost = "signal"
)]
async fn signalled(client: &LockClient, store: &MemoryStore) -> Result<bool, LockError> {
    Ok(lose(store, "option:on_lost:signal", &held).await)
}

#[tokio::test(start_paused = true)]
async fn on_lost_cancels_or_signals() {
    let (client, store) = shop();

    let lost = LockErrorKind::Lost { completed: false };
    assert_eq!(kind(by_default(&client, &store).await), lost);
    assert_eq!(kind(cancelled(&client, &store).await), lost);
    assert!(signalled(&client, &store).await.unwrap());
}

#[distributed_lock(
    key = "option:strict:on",
    client = client,
    guard = held,
    on_lost = "signal",
    strict = true
)]
async fn strict(client: &LockClient, store: &MemoryStore) -> Result<bool, LockError> {
    Ok(lose(store, "option:strict:on", &held).await)
}

#[distributed_lock(
    key = "option:strict:off",
    client = client,
    guard = held,
    on_lost = "signal",
    strict = false
)]
async fn not_strict(client: &LockClient, store: &MemoryStore) -> Result<bool, LockError> {
    Ok(lose(store, "option:strict:off", &held).await)
}

#[tokio::test(start_paused = true)]
async fn strict_reports_a_lock_that_was_gone_at_the_end() {
    let (client, store) = shop();

    let lost = LockErrorKind::Lost { completed: true };
    assert_eq!(kind(strict(&client, &store).await), lost);
    assert!(not_strict(&client, &store).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn strict_loss_that_replaces_an_error_says_that_the_work_may_not_be_done() {
    #[distributed_lock(key = "export", client = client, guard = held, on_lost = "signal", strict = true)]
    async fn export(
        client: &LockClient,
        store: &MemoryStore,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        assert!(lose(store, "export", &held).await);
        Err("stopped after 6 of 100 files".into())
    }
    let (client, store) = shop();

    let error = export(&client, &store).await.unwrap_err().downcast::<LockError>().unwrap();

    assert_eq!(error.kind(), LockErrorKind::Lost { completed: true });
    let text = error.to_string();
    assert!(text.contains("may not be done") && !text.contains("completed"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_attribute_wins_over_the_builder() {
    let (client, store) = strict_shop();

    assert!(not_strict(&client, &store).await.unwrap());
    assert_eq!(
        kind(signalled(&client, &store).await),
        LockErrorKind::Lost { completed: true },
        "what the attribute leaves open, the builder decides"
    );
}

#[distributed_lock(
    key = "option:value",
    client = client,
    guard = held,
    on_lost = "signal",
    fallback = false
)]
async fn plain_value(client: &LockClient, store: &MemoryStore) -> bool {
    lose(store, "option:value", &held).await
}

#[tokio::test(start_paused = true)]
async fn a_plain_value_comes_back_even_from_a_strict_client() {
    let (client, store) = strict_shop();

    assert!(plain_value(&client, &store).await);
}

#[distributed_lock(key = "option:reentrant", client = client, reentrant = true)]
async fn reentrant(client: &LockClient, depth: u8) -> Result<u8, LockError> {
    if depth == 0 { Ok(0) } else { Box::pin(reentrant(client, depth - 1)).await }
}

#[distributed_lock(key = "option:not_reentrant", client = client, reentrant = false)]
async fn not_reentrant(client: &LockClient, depth: u8) -> Result<u8, LockError> {
    if depth == 0 { Ok(0) } else { Box::pin(not_reentrant(client, depth - 1)).await }
}

#[tokio::test]
async fn a_nested_call_enters_or_is_refused() {
    let (client, _) = shop();

    assert_eq!(reentrant(&client, 2).await.unwrap(), 0);
    assert_eq!(not_reentrant(&client, 0).await.unwrap(), 0);
    assert_eq!(kind(not_reentrant(&client, 1).await), LockErrorKind::Reentrant);
    let (client, _) = strict_shop();
    assert_eq!(reentrant(&client, 2).await.unwrap(), 0);
}

#[distributed_lock(
    key = "option:unavailable:error",
    client = client,
    wait = "1s",
    on_unavailable = "error"
)]
async fn fails_closed(client: &LockClient) -> Result<(), LockError> {
    unreachable!("{client:?} has no store");
}

#[distributed_lock(
    key = "option:unavailable:open",
    client = client,
    wait = "1s",
    guard = held,
    on_unavailable = "run_unlocked"
)]
async fn fails_open(client: &LockClient) -> Result<bool, LockError> {
    let _ = client;
    Ok(held.is_some())
}

#[tokio::test]
async fn without_a_store_a_function_runs_unlocked_only_if_it_opts_in() {
    let client = client_without_server();

    assert_eq!(kind(fails_closed(&client).await), LockErrorKind::Backend);
    assert!(!fails_open(&client).await.unwrap());
    let (client, _) = shop();
    assert!(fails_open(&client).await.unwrap());
}

#[distributed_lock(key = "option:release:await", client = client, release = "await")]
async fn awaited(client: &LockClient) -> Result<u8, LockError> {
    Ok(1)
}

#[distributed_lock(key = "option:release:background", client = client, release = "background")]
async fn in_background(client: &LockClient) -> Result<u8, LockError> {
    Ok(2)
}

#[tokio::test(start_paused = true)]
async fn release_is_awaited_or_goes_on_in_the_background() {
    let (client, store) = shop();

    assert_eq!((awaited(&client).await.unwrap(), in_background(&client).await.unwrap()), (1, 2));

    client.shutdown(Duration::from_secs(5)).await.unwrap();
    assert_eq!(store.get("option:release:await"), None);
    assert_eq!(store.get("option:release:background"), None);
    let (strict, _) = strict_shop();
    assert_eq!(in_background(&strict).await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn max_hold_of_several_keys_is_compared_with_the_lease_that_they_declare() {
    distlock::lock_template! { SHORT = "values:short", lease = "2s" }

    #[distributed_lock(client = client, keys = ["values:other", SHORT.key()], max_hold = "5s")]
    async fn endless(client: &LockClient) -> Result<(), LockError> {
        std::future::pending().await
    }

    let error = endless(&LockClient::in_memory()).await.unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::HoldLimit);
}

#[tokio::test]
async fn client_may_be_anything_that_dereferences_to_one() {
    use std::sync::{Arc, LazyLock};

    use axum::extract::State;

    use super::held;

    static LOCKS: LazyLock<LockClient> = LazyLock::new(LockClient::in_memory);

    #[distributed_lock(key = "static", client = LOCKS)]
    #[distributed_lock(key = "state", client = state)]
    #[distributed_lock(key = "fallible", client = get()?)]
    async fn locked(
        state: &State<Arc<LockClient>>,
        get: fn() -> Result<LockClient, LockError>,
    ) -> Result<[bool; 3], LockError> {
        Ok([
            held(&LOCKS, "static").await,
            held(state, "state").await,
            held(&LOCKS, "fallible").await,
        ])
    }
    let state = State(Arc::new(LockClient::in_memory()));

    assert_eq!(locked(&state, || Ok(LOCKS.clone())).await.unwrap(), [true; 3]);
}
