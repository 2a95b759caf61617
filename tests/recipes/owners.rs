//! The printed stamp admits the rightful holder and refuses others, however the lock was obtained.

use std::cell::RefCell;

use distlock::jobs::Term;
use distlock::{HeldLock, LockClient, LockKey, lock_key};
use futures_util::future::try_join_all;
use sqlx::PgPool;
use testkit::{RedisServer, patient};

use crate::database::Database;
use crate::instance::LONG;
use crate::printed::fenced::sell;
use crate::statements::printed;
use crate::two_primaries::split_from;

#[tokio::test]
async fn nested_calls_sell_twice_under_one_token() {
    in_each_format(async |db, [locks, _]| {
        let outer = locks.lock(key(7)).run(async |held| {
            assert!(Stamp::of(&held, 7).await.is_admitted(db).await);
            assert!(sell(db, 7, "ann").await.unwrap());
            assert!(sell(db, 7, "bob").await.unwrap());
        });
        locks.scope_default(outer).await.unwrap();
    })
    .await;
}

/// Such a waiter can inherit the owner, so only its token tells it from the previous holder.
#[tokio::test]
async fn waiter_in_the_same_process_shuts_out_the_previous_holder() {
    in_each_format(async |db, [locks, _]| {
        let previous = RefCell::new(None);
        let work = async |held: HeldLock| {
            let stamp = Stamp::of(&held, 7).await;
            assert!(stamp.is_admitted(db).await && stamp.can_write(db).await);
            if let Some(previous) = previous.replace(Some(stamp)) {
                assert!(!previous.is_admitted(db).await && !previous.can_write(db).await);
            }
        };
        try_join_all((0..10).map(|_| locks.lock(key(7)).run(work))).await.unwrap();
    })
    .await;
}

/// Redisson's format cannot detach a lock.
#[tokio::test]
async fn attached_lock_shuts_out_the_holder_that_detached_it() {
    in_format("", async |db, [locks, _]| {
        let guard = locks.lock(key(7)).acquire().await.unwrap();
        let before = Stamp::of(&guard, 7).await;
        assert!(before.is_admitted(db).await);

        let detached = guard.detach(LONG).await.unwrap();
        let guard = locks.attach(&detached).await.unwrap();

        let after = Stamp::of(&guard, 7).await;
        assert!(after.is_admitted(db).await && after.can_write(db).await);
        assert!(!before.is_admitted(db).await && !before.can_write(db).await);
    })
    .await;
}

#[tokio::test]
async fn each_row_of_several_keys_admits_one_of_two_holders_with_equal_tokens() {
    in_each_format(async |db, [here, there]| {
        let first = here.lock_all([key(7), key(8)]).acquire().await.unwrap();
        let second = there.lock_all([key(7), key(8)]).acquire().await.unwrap();
        for sku_id in [7, 8] {
            let (a, b) = (Stamp::of(&first, sku_id).await, Stamp::of(&second, sku_id).await);
            assert_eq!(a.token, b.token);
            assert!(a.is_admitted(db).await && !b.is_admitted(db).await);
            assert!(!b.can_write(db).await && a.can_write(db).await);
        }
    })
    .await;
}

#[tokio::test]
async fn nested_call_with_other_keys_and_its_caller_can_both_write() {
    in_each_format(async |db, [locks, _]| {
        for (outer, inner) in nestings() {
            let calls = locks.lock_all(outer).run(async |outer| {
                let outer = Stamp::of(&outer, 8).await;
                assert!(outer.is_admitted(db).await);
                let nested = locks.lock_all(inner).run(async |inner| {
                    let inner = Stamp::of(&inner, 8).await;
                    inner.is_admitted(db).await && inner.can_write(db).await
                });
                nested.await.unwrap() && outer.can_write(db).await
            });
            assert!(calls.await.unwrap());
        }
    })
    .await;
}

/// A program may stamp with `owner()` instead of `owner_of`.
#[tokio::test]
async fn nested_call_with_other_keys_is_admitted_only_with_the_outermost_owner() {
    in_each_format(async |db, [locks, _]| {
        for (outer, inner) in nestings() {
            let calls = locks.lock_all(outer).run(async |outer| {
                assert!(Stamp::of(&outer, 8).await.with_owner(&outer).is_admitted(db).await);
                let nested = locks.lock_all(inner).run(async |inner| {
                    let own = Stamp::of(&inner, 8).await.with_owner(&inner);
                    assert!(!own.is_admitted(db).await, "{outer:?}, {inner:?}");
                    let passed = own.with_owner(&outer);
                    assert!(passed.is_admitted(db).await && passed.can_write(db).await);
                });
                nested.await
            });
            calls.await.unwrap().unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn refused_leader_that_returns_an_error_writes_each_step_of_its_next_term() {
    in_each_format(async |db, [here, there]| {
        let steps = RefCell::new(Vec::new());
        let work = async |term: Term| {
            let stamp =
                Stamp { sku_id: 7, token: term.token().as_i64(), owner: term.owner().to_owned() };
            for _ in 0..2 {
                let is_written = stamp.is_admitted(db).await && stamp.can_write(db).await;
                steps.borrow_mut().push((stamp.token, is_written));
                if !is_written {
                    return Err("the row has another stamp");
                }
            }
            Ok(())
        };

        here.leader(key(7)).run(work).await.unwrap();
        there.leader(key(7)).run(work).await.unwrap();

        let (tokens, written): (Vec<_>, Vec<_>) = steps.take().into_iter().unzip();
        assert_eq!(written, [true, true, false, true, true]);
        assert_eq!(tokens[0], tokens[2], "both leaders must have had the same token");
    })
    .await;
}

async fn in_each_format(test: impl AsyncFn(&PgPool, [LockClient; 2])) {
    in_format("", &test).await;
    in_format("redisson+", &test).await;
}

/// Runs `test` with a new shop, and a `LockClient` on each of two primaries. `format` is the prefix
/// of their URLs.
async fn in_format(format: &str, test: impl AsyncFn(&PgPool, [LockClient; 2])) {
    let first = RedisServer::start();
    let second = split_from(&first);
    let clients = [&first, &second].map(|server| {
        patient(format!("{format}{}", server.url())).wait(LONG).lease(LONG).build().unwrap()
    });
    test(&Database::create().await.pool().await, clients).await;
}

fn key(sku_id: i64) -> LockKey {
    lock_key!("stock:lock:<sku_id>")
}

/// The keys of an outer and of a nested call. Both lock item 8, but their first keys differ.
fn nestings() -> [(Vec<LockKey>, Vec<LockKey>); 2] {
    [(vec![key(8)], vec![key(7), key(8)]), (vec![key(7), key(8)], vec![key(8)])]
}

struct Stamp {
    sku_id: i64,
    token: i64,
    owner: String,
}

impl Stamp {
    async fn of(held: &HeldLock, sku_id: i64) -> Self {
        let token = held.fencing_token_of(key(sku_id)).await.unwrap().as_i64();
        Self { sku_id, token, owner: held.owner_of(key(sku_id)).unwrap().to_owned() }
    }

    fn with_owner(self, held: &HeldLock) -> Self {
        Self { owner: held.owner().to_owned(), ..self }
    }

    /// Runs the printed stamp.
    async fn is_admitted(&self, db: &PgPool) -> bool {
        self.changes_the_row(db, &printed(0)[0]).await
    }

    /// Runs the printed write.
    async fn can_write(&self, db: &PgPool) -> bool {
        self.changes_the_row(db, &printed(0)[1].replace(":items", "50")).await
    }

    async fn changes_the_row(&self, db: &PgPool, statement: &str) -> bool {
        let sql =
            statement.replace(":sku_id", "$1").replace(":token", "$2").replace(":owner", "$3");
        let query = sqlx::query(sqlx::AssertSqlSafe(sql))
            .bind(self.sku_id)
            .bind(self.token)
            .bind(&self.owner);
        query.execute(db).await.unwrap().rows_affected() == 1
    }
}
