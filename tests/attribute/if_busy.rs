//! `if_busy` answers for a busy lock, and for nothing else.

use std::future::pending;
use std::time::Duration;

use async_trait::async_trait;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use tokio::time::sleep;

use super::with_default;

#[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = Ok(false))]
async fn mail(org: &str) -> Result<bool, LockError> {
    Ok(true)
}

fn hold(locks: &LockClient, key: &'static str) -> distlock::blocking::BlockingGuard {
    locks.blocking().lock(LockKey::literal(key)).acquire().unwrap()
}

fn kind<T: std::fmt::Debug>(outcome: Result<T, LockError>) -> LockErrorKind {
    outcome.unwrap_err().kind()
}

#[tokio::test]
async fn busy_lock_gives_the_value_and_every_other_error_is_returned() {
    let store = MemoryStore::new();
    let client = || LockClient::builder().memory_store(store.clone()).build().unwrap();
    let (locks, _held) = (client(), hold(&client(), "mail:busy"));
    store.insert_foreign_type("mail:data");

    assert_eq!(kind(mail("free").await), LockErrorKind::NotInstalled);
    let calls = async {
        assert!(mail("free").await.unwrap());
        assert!(!mail("busy").await.unwrap());
        assert_eq!(kind(mail("").await), LockErrorKind::InvalidKey);
        assert_eq!(kind(mail("data").await), LockErrorKind::ForeignValue);
        store.go_down();
        assert_eq!(kind(mail("busy").await), LockErrorKind::Backend);
    };
    locks.scope_default(calls).await;
}

#[tokio::test(start_paused = true)]
async fn error_of_the_locked_function_and_a_lost_lock_are_returned() {
    #[distributed_lock(key = "outer", if_busy = Ok(()))]
    async fn passes_on() -> Result<(), LockError> {
        Err(LockError::from_kind(LockErrorKind::Timeout))
    }
    #[distributed_lock(key = "outer", max_hold = "1s", if_busy = Ok(()))]
    async fn hangs() -> Result<(), LockError> {
        pending().await
    }

    with_default(async |_| {
        assert!(passes_on().await.unwrap_err().is_busy());
        assert_eq!(kind(hangs().await), LockErrorKind::HoldLimit);
    })
    .await;
}

#[tokio::test]
async fn it_wins_over_both_fallbacks_for_its_case_alone() {
    #[distributed_lock(
        key = "mail:<org>",
        wait = "0s",
        fallback = "other",
        if_busy = "busy",
        on_lost = "signal"
    )]
    async fn value(org: &str) -> &'static str {
        "ran"
    }
    #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = "busy", fallback_with = |_| "other")]
    async fn with(org: &str) -> &'static str {
        "ran"
    }
    #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = org, fallback = "other".into())]
    fn plain(org: String) -> String {
        "ran".into()
    }

    with_default(async |locks| {
        let _held = hold(&locks, "mail:busy");
        for (org, expected) in [("free", "ran"), ("busy", "busy"), ("", "other")] {
            assert_eq!([value(org).await, with(org).await, &plain(org.into())], [expected; 3]);
        }
    })
    .await;
}

#[tokio::test]
async fn value_may_take_parameters_and_await() {
    #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = Ok(async { org }.await))]
    async fn opaque(org: String) -> Result<impl ToString, LockError> {
        Ok(String::from("ran"))
    }
    #[async_trait]
    trait Mailer {
        async fn send(&mut self, pair: (&str, u8)) -> Result<String, LockError>;
    }
    #[async_trait]
    impl Mailer for String {
        #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = Ok(format!("{}{org}", self)))]
        async fn send(&mut self, (org, _): (&str, u8)) -> Result<Self, LockError> {
            Ok("ran".to_owned())
        }
    }

    with_default(async |locks| {
        let _held = hold(&locks, "mail:busy");
        for (org, expected) in [("free", "ran"), ("busy", "busy")] {
            let answer = &opaque(org.to_owned()).await.unwrap();
            assert_eq!(answer.to_string(), expected);
            assert_eq!(String::new().send((org, 0)).await.unwrap(), expected);
        }
        assert!(opaque(String::new()).await.is_err());
        assert_eq!(kind(String::new().send(("", 0)).await), LockErrorKind::InvalidKey);
    })
    .await;
}

#[test]
fn synchronous_function_with_several_keys_is_busy_if_any_key_is() {
    #[distributed_lock(keys = ["<one>", "<other>"], client = locks, wait = "0s", if_busy = Ok(false))]
    fn both(locks: &LockClient, one: &str, other: &str) -> Result<bool, LockError> {
        Ok(true)
    }
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "b");

    let outcomes = [("a", "c"), ("a", "b"), ("b", "c")].map(|(a, b)| both(&locks, a, b).unwrap());

    assert_eq!(outcomes, [true, false, false]);
    assert_eq!(kind(both(&locks, "b", "")), LockErrorKind::InvalidKey);
}

#[tokio::test(start_paused = true)]
async fn nested_call_is_busy_beside_its_sibling() {
    with_default(async |locks| {
        let key = LockKey::literal("mail:acme");
        let outer = locks.lock(&key).run(async |_| {
            let sibling = locks.lock(&key).run(|_| sleep(Duration::from_secs(1)));
            tokio::join!(biased; sibling, mail("acme")).1
        });
        assert!(!outer.await.unwrap().unwrap());
    })
    .await;
}

#[tokio::test]
#[forbid(unreachable_code)]
async fn value_may_return_early_without_a_warning() {
    type Outcome = Result<String, Box<dyn std::error::Error + Send + Sync>>;
    macro_rules! bail {
        ($($text:tt)*) => { return Err(format!($($text)*).into()) };
    }
    #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = bail!("{} is busy", "acme"))]
    async fn without_parameter(org: String) -> Outcome {
        Ok(org)
    }
    #[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = bail!("{org} is busy"))]
    async fn busy(org: String) -> Outcome {
        Ok(org)
    }
    #[distributed_lock(key = "mail:<org>", wait = "0s", fallback = bail!("{org} is busy"))]
    async fn fallback(org: String) -> Outcome {
        Ok(org)
    }
    #[distributed_lock(
        key = "mail:<org>",
        wait = "0s",
        if_busy = bail!("{org} is busy"),
        fallback = bail!("{org} has failed")
    )]
    fn both(org: String) -> Outcome {
        Ok(org)
    }

    with_default(async |locks| {
        let _held = hold(&locks, "mail:acme");
        let org = || String::from("acme");
        for outcome in
            [without_parameter(org()).await, busy(org()).await, fallback(org()).await, both(org())]
        {
            assert_eq!(outcome.unwrap_err().to_string(), "acme is busy");
        }
    })
    .await;
}
