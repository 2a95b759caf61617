//! Code that is valid without the attribute compiles with it, and causes no warning.

#![deny(warnings)]
#![allow(clippy::manual_async_fn, clippy::needless_pass_by_value, reason = "the shapes under test")]

use distlock::{LockClient, LockError, LockKey, distributed_lock};

#[distributed_lock(
    key = "syntax:busy",
    wait = "0s",
    on_lost = "signal",
    if_busy = if name.is_empty() { 1 } else { 2 } * 60,
    fallback = if name.is_empty() { 1 } else { 2 } - 1
)]
async fn with_owned(name: String) -> usize {
    name.len()
}

#[distributed_lock(
    key = "syntax:busy",
    wait = "0s",
    when = match name.len() { 0 => 0, _ => 1 } == 1,
    if_busy = if name.is_empty() { 1 } else { 2 } * 60,
    fallback = if name.is_empty() { 1 } else { 2 } - 1
)]
fn with_borrowed(name: &str) -> usize {
    name.len()
}

macro_rules! with_value {
    ($value:expr) => {
        #[distributed_lock(key = "syntax:busy", wait = "0s", if_busy = $value, fallback = 0)]
        fn from_a_macro() -> usize {
            1
        }
    };
}

with_value!(if u8::MAX.is_power_of_two() { 1 } else { 3 } * 60);

#[tokio::test]
async fn value_may_begin_with_a_block() {
    let locks = LockClient::in_memory();
    assert_eq!((with_owned("tea".into()).await, with_borrowed("tea")), (1, 1), "no client");
    let _held = locks.lock(LockKey::literal("syntax:busy")).acquire().await.unwrap();

    let calls = async {
        assert_eq!(with_owned("tea".into()).await, 120);
        assert_eq!((with_borrowed("tea"), with_borrowed(""), from_a_macro()), (120, 0, 180));
    };
    locks.scope_default(calls).await;
}

#[distributed_lock(key = "syntax:runtime", client = locks)]
fn builds_a_runtime(locks: &LockClient) -> Result<u8, LockError> {
    let body = async { 7 };
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(body))
}

#[test]
fn function_that_builds_a_runtime_is_not_taken_for_the_output_of_tokio() {
    assert_eq!(builds_a_runtime(&LockClient::in_memory()).unwrap(), 7);
}

#[distributed_lock(key = "syntax:raw", client = locks)]
async fn formats(locks: &LockClient, r#type: String) -> Result<String, LockError> {
    Ok(format!("one {type}"))
}

#[distributed_lock(key = "syntax:raw", client = locks, wait = "0s", if_busy = Ok(format!("no {type}")))]
async fn formats_if_busy(locks: &LockClient, r#type: String) -> Result<String, LockError> {
    Ok(r#type)
}

#[tokio::test]
async fn format_string_uses_a_parameter_with_a_raw_name() {
    let locks = LockClient::in_memory();
    assert_eq!(formats(&locks, "tea".into()).await.unwrap(), "one tea");

    let _held = locks.lock(LockKey::literal("syntax:raw")).acquire().await.unwrap();
    assert_eq!(formats_if_busy(&locks, "tea".into()).await.unwrap(), "no tea");
}

macro_rules! returning {
    ($returned:ty) => {
        #[distributed_lock(key = "syntax:future", client = locks)]
        fn returns_a_future(locks: LockClient) -> $returned {
            async move { Ok(locks.holder(LockKey::literal("syntax:future")).await?.is_some()) }
        }
    };
}

returning!(impl Future<Output = Result<bool, LockError>> + Send);

#[tokio::test]
async fn future_type_may_come_from_a_macro() {
    assert!(returns_a_future(LockClient::in_memory()).await.unwrap());
}
