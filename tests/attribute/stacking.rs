//! `#[distributed_lock]` beside other attributes and under itself: recursion, two locks on one
//! function, functions made by macros, `tracing::instrument`, `tokio::test`.

#![deny(warnings)]
#![allow(
    clippy::double_must_use,
    clippy::mixed_attributes_style,
    reason = "people write that, too"
)]

use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use testkit::logged::ThreadLog;
use testkit::woken_within;
use tokio::time::sleep;

use super::{held, with_default};

/// Documented.
#[distributed_lock(key = "shape:attributes:<id>")]
#[must_use]
#[allow(clippy::unused_async)]
#[cfg(not(any()))]
pub(crate) async fn keeps_attributes(
    #[cfg(any())] missing: Missing,
    #[allow(unused_variables)] unused: String,
    #[cfg(not(any()))] id: u64,
) -> Result<u64, LockError> {
    #![allow(unused_mut)]
    //! Documented inside.
    let mut id = id;
    Ok(id)
}

#[distributed_lock(key = "shape:recursion:<depth>")]
async fn recursion(depth: u32) -> Result<u32, LockError> {
    if depth == 0 {
        return Ok(0);
    }
    Ok(Box::pin(recursion(depth - 1)).await? + 1)
}

#[distributed_lock(key = "shape:same_key")]
async fn same_key(depth: u32) -> Result<u32, LockError> {
    if depth == 0 { Ok(0) } else { Ok(Box::pin(same_key(depth - 1)).await? + 1) }
}

#[distributed_lock(key = "shape:outer:<id>")]
#[distributed_lock(key = "shape:inner:<id>:<pair.0>")]
async fn stacked(client: &LockClient, id: u64, pair: (u8, u8)) -> Result<bool, LockError> {
    Ok(held(client, &format!("shape:outer:{id}")).await
        && held(client, &format!("shape:inner:{id}:{}", pair.0)).await)
}

type Log = std::sync::Mutex<Vec<&'static str>>;

fn note<'a>(log: &Log, what: &'static str, client: &'a LockClient) -> &'a LockClient {
    log.lock().unwrap().push(what);
    client
}

#[distributed_lock(key = "shape:order:a", client = note(log, "upper", client))]
#[distributed_lock(key = "shape:order:b", client = note(log, "lower", client))]
async fn stacked_order(client: &LockClient, log: &Log) -> Result<(), LockError> {
    note(log, "body", client);
    Ok(())
}

#[tokio::test]
async fn of_two_locks_the_lower_one_is_taken_first() {
    let log = Log::default();

    stacked_order(&LockClient::in_memory(), &log).await.unwrap();

    assert_eq!(*log.lock().unwrap(), ["lower", "upper", "body"]);
}

struct Request {
    id: u64,
    name: String,
    #[allow(dead_code)]
    note: String,
}

#[distributed_lock(key = "shape:opened:outer:<id>:<name>", client = client)]
#[distributed_lock(key = "shape:opened:middle:<name>", client = client)]
#[distributed_lock(key = "shape:opened:inner:<id>", client = client, when = *id > 0)]
async fn stacked_on_a_pattern(
    client: &LockClient,
    Request { id, name, .. }: Request,
    _: (),
) -> Result<bool, LockError> {
    let keys = [
        format!("shape:opened:outer:{id}:{name}"),
        format!("shape:opened:middle:{name}"),
        format!("shape:opened:inner:{id}"),
    ];
    for key in keys {
        if !held(client, &key).await {
            return Ok(false);
        }
    }
    Ok(true)
}

#[distributed_lock(key = "shape:const:<N>:<id>")]
async fn const_in_key<const N: usize>(id: u64) -> Result<[u64; N], LockError> {
    Ok([id; N])
}

macro_rules! locked {
    ($name:ident, $key:literal, $param:ident, $value:expr) => {
        #[distributed_lock(key = $key, wait = "1s")]
        async fn $name($param: u64) -> Result<u64, LockError> {
            Ok($value)
        }
    };
    ($name:ident) => {
        #[distributed_lock(key = "shape:macro:<id>")]
        async fn $name(id: u64) -> Result<u64, LockError> {
            let id = id + 1;
            Ok(id)
        }
    };
    ($name:ident with $param:ident) => {
        #[distributed_lock(key = "shape:macro:<id>")]
        async fn $name($param: u64) -> Result<u64, LockError> {
            Ok($param)
        }
    };
}

locked!(from_macro, "shape:macro:<id>", id, id + 1);
locked!(inside_macro);
locked!(mixed_macro with id);

#[tokio::test]
async fn attributes_recursion_stacking_and_macros_work() {
    with_default(async |client| {
        assert_eq!(keeps_attributes(String::new(), 5).await.unwrap(), 5);
        assert_eq!(recursion(4).await.unwrap(), 4);
        assert_eq!(same_key(4).await.unwrap(), 4);
        assert!(stacked(&client, 1, (2, 3)).await.unwrap());
        let request = Request { id: 1, name: "x".into(), note: "y".into() };
        assert!(stacked_on_a_pattern(&client, request, ()).await.unwrap());
        assert_eq!(const_in_key::<2>(3).await.unwrap(), [3, 3]);
        assert_eq!(from_macro(1).await.unwrap(), 2);
        assert_eq!(inside_macro(1).await.unwrap(), 2);
        assert_eq!(mixed_macro(1).await.unwrap(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_nested_function_can_be_locked() {
    #[distributed_lock(key = "shape:nested:<id>")]
    async fn nested(id: u8) -> Result<u8, LockError> {
        Ok(id)
    }
    assert_eq!(with_default(async |_| nested(1).await.unwrap()).await, 1);
}

#[distributed_lock(key = "shape:send:<id>")]
async fn is_send(id: String) -> Result<String, LockError> {
    tokio::task::yield_now().await;
    Ok(id)
}

#[distributed_lock(key = "shape:not_send:<id>")]
async fn is_not_send(id: Rc<str>) -> Result<Rc<str>, LockError> {
    tokio::task::yield_now().await;
    Ok(id)
}

#[tokio::test]
async fn send_is_neither_forced_nor_lost() {
    fn send<T: Send>(value: T) -> T {
        value
    }
    with_default(async |_| {
        assert_eq!(send(is_send("x".into())).await.unwrap(), "x");
        assert_eq!(&*is_not_send("x".into()).await.unwrap(), "x");
    })
    .await;
}

#[distributed_lock(key = "shape:test", client = LockClient::in_memory())]
#[tokio::test]
async fn the_attribute_goes_above_tokio_test() -> Result<(), LockError> {
    Ok(())
}

#[tracing::instrument(skip(pair), fields(extra = pair.0))]
#[distributed_lock(key = "shape:instrument:<id>:<pair.0>")]
async fn below_instrument(client: &LockClient, id: u64, pair: (u8, u8)) -> Result<bool, LockError> {
    Ok(held(client, &format!("shape:instrument:{id}:{}", pair.0)).await)
}

#[distributed_lock(key = "shape:instrument:<id>:<pair.0>")]
#[tracing::instrument(skip(pair), fields(extra = pair.0))]
async fn above_instrument(client: &LockClient, id: u64, pair: (u8, u8)) -> Result<bool, LockError> {
    Ok(held(client, &format!("shape:instrument:{id}:{}", pair.0)).await)
}

#[tokio::test]
async fn instrument_works_above_and_below() {
    with_default(async |client| {
        assert!(below_instrument(&client, 1, (2, 3)).await.unwrap());
        assert!(above_instrument(&client, 1, (2, 3)).await.unwrap());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn instrument_logs_a_refusal_only_from_below() {
    // A `ThreadLog` collects only targets that begin with "distlock".
    #[tracing::instrument(target = "distlock_user", err)]
    #[distributed_lock(key = "busy")]
    async fn above() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "busy")]
    #[tracing::instrument(target = "distlock_user", err)]
    async fn below() -> Result<(), LockError> {
        Ok(())
    }
    let store = MemoryStore::new();
    store.insert_foreign("busy", "another holder", Some(Duration::from_mins(1)));
    let client = LockClient::builder().memory_store(store).build().unwrap();
    let log = ThreadLog::listen();
    let is_logged =
        |error: LockError| log.take().iter().any(|entry| entry.field("error") == error.to_string());

    assert!(!is_logged(client.scope_default(above()).await.unwrap_err()));
    assert!(is_logged(client.scope_default(below()).await.unwrap_err()));
}

/// `async_trait` needs a future that is `Send`, so this method does not get the usual locked future.
#[tokio::test(start_paused = true)]
async fn method_whose_value_is_not_send_is_cancelled_by_a_loss() {
    #[async_trait]
    trait Slow {
        #[distributed_lock(key = "not-send", client = client)]
        async fn slow(&self, client: &LockClient) -> Result<Rc<()>, LockError> {
            sleep(Duration::from_mins(1)).await;
            Ok(().into())
        }
    }
    impl Slow for () {}
    let store = MemoryStore::new();
    let client = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let second = Duration::from_secs(1);
    tokio::spawn(async move {
        sleep(second).await;
        store.lose("not-send");
    });

    let outcome = woken_within(2 * second, ().slow(&client)).await;

    let error = outcome.expect("the loss wakes the call").unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
}

#[tokio::test]
async fn future_with_a_scoped_default_can_be_spawned() {
    #[distributed_lock(key = "k")]
    async fn locked() -> Result<u8, LockError> {
        Ok(7)
    }
    let locks = LockClient::in_memory();

    assert_eq!(tokio::spawn(locks.scope_default(locked())).await.unwrap().unwrap(), 7);
}
