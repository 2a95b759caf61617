//! Mistakes that the manual warns of. Each test shows the harm, and then the page's remedy.

use std::cell::Cell;
use std::time::Duration;

use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::time::sleep;

const STEP: Duration = Duration::from_millis(100);

#[tokio::test(start_paused = true)]
async fn credit_is_spent_once_only_if_it_is_read_under_the_lock() {
    #[distributed_lock(key = "user")]
    async fn spend(credit: &Cell<u32>, loaded: Option<u32>) -> Result<u32, LockError> {
        let before @ 1.. = loaded.unwrap_or_else(|| credit.get()) else { return Ok(0) };
        sleep(STEP).await;
        credit.set(before - 1);
        Ok(1)
    }
    for (uses_argument, spent) in [(true, 10), (false, 1)] {
        let credit = Cell::new(1);
        let calls = (0..10).map(|_| spend(&credit, uses_argument.then(|| credit.get())));

        let results = LockClient::in_memory().scope_default(try_join_all(calls)).await.unwrap();

        assert_eq!(results.iter().sum::<u32>(), spent);
    }
}

#[tokio::test(start_paused = true)]
async fn nested_locks_deadlock_with_keys_unless_the_outermost_call_takes_all() {
    let order = || LockKey::literal("order");
    let item = || LockKey::literal("item");
    for (outermost, deadlocks) in [(vec![order()], true), (vec![order(), item()], false)] {
        let locks = LockClient::in_memory();
        let nested = locks.lock_all(outermost).run(|_| async {
            sleep(STEP * 2).await;
            locks.lock(item()).run(|_| async {}).await
        });
        let together = async {
            sleep(STEP).await;
            locks.lock_all([order(), item()]).run(|_| async {}).await
        };

        let (nested, together) = tokio::join!(nested, together);

        let failure = nested.unwrap().and(together).err().map(|error| error.kind());
        assert_eq!(failure, deadlocks.then_some(LockErrorKind::Timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_a_busy_second_lock_runs_only_if_min_hold_is_given_up() {
    #[distributed_lock(key = "form", min_hold = "30s", guard = held, if_busy = Ok("duplicate"))]
    async fn submit(gives_up: bool) -> Result<&'static str, LockError> {
        save().await.inspect_err(|_| {
            if gives_up {
                held.give_up_min_hold();
            }
        })
    }
    #[distributed_lock(key = "account")]
    async fn save() -> Result<&'static str, LockError> {
        Ok("done")
    }
    for (gives_up, retry) in [(false, "duplicate"), (true, "done")] {
        let locks = LockClient::in_memory();
        let guard = locks.lock(LockKey::literal("account")).acquire().await.unwrap();
        assert!(locks.scope_default(submit(gives_up)).await.unwrap_err().is_busy());
        guard.release().await.unwrap();

        assert_eq!(locks.scope_default(submit(gives_up)).await.unwrap(), retry);
        assert_eq!(locks.scope_default(submit(gives_up)).await.unwrap(), "duplicate");
    }
}

#[tokio::test(start_paused = true)]
async fn repeat_behind_a_slow_call_is_skipped_only_if_min_hold_is_acquired_first() {
    for (is_first, expected) in [(false, 2), (true, 1)] {
        let (locks, runs) = (LockClient::in_memory(), Cell::new(0));
        let form = || locks.lock(LockKey::literal("form")).min_hold(STEP * 5);
        let account = || locks.lock(LockKey::literal("account"));
        let slow = async || {
            runs.set(runs.get() + 1);
            sleep(STEP * 10).await;
        };
        let submit = async || {
            let (outer, inner) = if is_first { (form(), account()) } else { (account(), form()) };
            outer.run(|_| inner.run(|_| slow())).await
        };

        let (first, _repeat) = tokio::join!(submit(), sleep(STEP).then(|()| submit()));

        first.unwrap().unwrap();
        assert_eq!(runs.get(), expected);
    }
}
