//! A variable of a `macro_rules!` stays one operand in an option.

#![deny(warnings)]

use std::time::Duration;

use async_trait::async_trait;
use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key, lock_template};

use crate::{held, with_default};

#[tokio::test]
async fn negated_condition_takes_the_lock() {
    macro_rules! declare {
        ($mode:ident, $read_only:expr) => {
            #[distributed_lock(key = "a", when = !$read_only, guard = held)]
            async fn is_locked($mode: u8) -> Result<bool, LockError> {
                Ok(held.is_some())
            }
        };
    }
    declare!(mode, mode == 0);

    with_default(async |_| {
        assert!(is_locked(1).await.unwrap());
        assert!(!is_locked(0).await.unwrap());
    })
    .await;
}

#[tokio::test]
async fn keys_and_client_keep_the_grouping() {
    macro_rules! declare {
        ($sum:expr) => {
            #[distributed_lock(key = LockKey::verbatim(($sum * 3).to_string()), client = all[$sum * 3])]
            #[distributed_lock(client = all[0], keys = [
                                        #[cfg(test)] LockKey::verbatim(format!("a{}", $sum * 3)),
                                        { let id = $sum * 3; lock_key!("b<id>") },
                                    ])]
            async fn holds(all: &[LockClient]) -> Result<[bool; 3], LockError> {
                Ok([held(&all[9], "9").await, held(&all[0], "a9").await, held(&all[0], "b9").await])
            }
        };
    }
    declare!(1 + 2);

    let clients: Vec<_> = (0..10).map(|_| LockClient::in_memory()).collect();
    assert_eq!(holds(&clients).await.unwrap(), [true; 3]);
}

#[tokio::test]
async fn fallbacks_keep_the_grouping() {
    macro_rules! declare {
        ($sum:expr) => {
            #[distributed_lock(key = "a", wait = "0s", if_busy = $sum * 3, fallback = $sum * 4)]
            fn with_values() -> usize {
                0
            }

            #[distributed_lock(key = "a", fallback_with = |_| vec![$sum * 2; $sum * 3].len() * $sum)]
            async fn with_closure() -> usize {
                0
            }
        };
    }
    declare!(1 + 2);

    assert_eq!((with_values(), with_closure().await), (12, 27), "no client");
    with_default(async |client| {
        let _held = client.lock(LockKey::literal("a")).acquire().await.unwrap();
        assert_eq!(with_values(), 9);
    })
    .await;
}

#[tokio::test]
async fn settings_keep_the_grouping() {
    static SEEN: std::sync::Mutex<Vec<u32>> = std::sync::Mutex::new(Vec::new());
    fn see<T>(number: u32, value: T) -> T {
        SEEN.lock().unwrap().push(number);
        value
    }
    macro_rules! declare {
        ($sum:expr) => {
            lock_template!(
                TEMPLATE = "a",
                lease = see($sum * 3, Duration::from_secs(1)),
                max_waiters = see($sum * 3, 1)
            );

            #[distributed_lock(
                                                    key = TEMPLATE.key(),
                                                    wait = see($sum * 3, Duration::from_secs(1)),
                                                    max_holders = see($sum * 3, 1),
                                                    name = see($sum * 3, "a")
                                                )]
            async fn call() -> Result<(), LockError> {
                Ok(())
            }
        };
    }
    declare!(1 + 2);

    with_default(async |_| call().await.unwrap()).await;

    assert_eq!(*SEEN.lock().unwrap(), [9; 5]);
}

#[tokio::test]
async fn option_of_an_async_trait_method_keeps_the_grouping() {
    struct Shop(i32);
    #[async_trait]
    trait Prices {
        async fn prices(&self) -> Vec<String>;
    }
    macro_rules! declare {
        ($sum:expr, $negative:literal, $template:literal) => {
            #[async_trait]
            impl Prices for Shop {
                #[distributed_lock(key = "a", fallback_with = |_| vec![
                                ($sum * self.0).to_string(),
                                format!("{}", $sum * 3),
                                format!("{}", $sum * self.0),
                                format!("{}", $negative.pow(2) * self.0 * self.0),
                                format!("{}", if matches!(self.0, $negative..=3) { 9 } else { 0 }),
                                stringify!($sum).replace("1 + 2", "9"),
                    { let nine = $sum * 3; lock_key!("<nine>").to_string() },
                                { lock_key!($template).to_string() },
                            ])]
                async fn prices(&self) -> Vec<String> {
                    Vec::new()
                }
            }
        };
    }
    declare!(1 + 2, -1_i32, "<self.0.pow(2)>");

    assert_eq!(Shop(3).prices().await, ["9"; 8]);
}

#[tokio::test]
async fn statement_in_an_option_stays_a_statement() {
    macro_rules! declare {
        ($($statement:stmt);* => $value:expr) => {
            #[distributed_lock(key = "a", fallback_with = |_| { $($statement;)* $value })]
            async fn call() -> bool {
                false
            }
        };
    }
    declare!(let mut all = 0..3; let is = all.len() == 3 || all.end == 0; all.end += 1 => is && all.end == 4);

    assert!(call().await);
}

#[tokio::test]
async fn list_without_templates_still_coerces_its_keys() {
    macro_rules! declare {
        ($first:ident, $second:ident, $list:expr) => {
            #[distributed_lock(keys = $list)]
            async fn call($first: &LockKey, $second: Box<LockKey>) -> Result<(), LockError> {
                Ok(())
            }
        };
    }
    declare!(first, second, [first, &second]);

    with_default(async |_| call(&lock_key!("a"), Box::new(lock_key!("b"))).await.unwrap()).await;
}

#[tokio::test]
async fn list_path_and_guard_may_be_variables() {
    macro_rules! declare {
        ($list:expr, $template:expr, $path:path, $guard:expr) => {
            #[distributed_lock(keys = $list, crate = $path, guard = $guard)]
            #[distributed_lock(keys = [#[cfg(test)] $template, #[cfg(not(test))] $template])]
            async fn holds(locks: &LockClient, id: u8) -> Result<[bool; 3], LockError> {
                assert!(!$guard.is_lost());
                Ok([held(locks, "a:7").await, held(locks, "b").await, held(locks, "c:7").await])
            }
        };
    }
    declare!(["a:<id>", lock_key!("b")], "c:<id>", ::distlock, guard);

    with_default(async |locks| assert_eq!(holds(&locks, 7).await.unwrap(), [true; 3])).await;
}
