//! Races on small fakes: what they find at each entrance, and what they refuse to pass.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use distlock::layer::{FinishLayer, LockLayer};
use distlock::testing::{RaceError, race};
use distlock::{LockClient, LockError, LockKey, distributed_lock};
use testkit::http;
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tokio::time::sleep;
use tower::ServiceExt;

/// A counter in a database whose replies take a poll.
#[derive(Clone, Default)]
pub(crate) struct Counter(Arc<Mutex<u32>>);

impl Counter {
    pub(crate) async fn get(&self) -> u32 {
        let value = *self.0.lock().await;
        yield_now().await;
        value
    }

    pub(crate) async fn set(&self, value: u32) {
        *self.0.lock().await = value;
        yield_now().await;
    }

    pub(crate) async fn add_blindly(&self) {
        self.set(self.get().await + 1).await;
    }

    pub(crate) async fn add_by_comparing(&self) {
        loop {
            let old = self.get().await;
            let mut value = self.0.lock().await;
            if *value == old {
                *value += 1;
                return;
            }
        }
    }

    /// Two calls of `add` must make two.
    async fn race(&self, add: impl AsyncFn(LockClient)) -> Result<usize, RaceError> {
        let check = async |(), ()| assert_eq!(self.get().await, 2);
        race(async || self.set(0).await, &add, &add, check).await
    }
}

#[distributed_lock(key = "counter")]
pub(crate) async fn locked(work: impl Future<Output = ()>) -> Result<(), LockError> {
    work.await;
    Ok(())
}

pub(crate) fn key() -> LockKey {
    LockKey::literal("counter")
}

#[track_caller]
pub(crate) fn assert_says(outcome: Result<usize, RaceError>, words: &str) {
    let text = outcome.unwrap_err().to_string();
    assert!(text.contains(words), "{text}");
}

#[tokio::test(start_paused = true)]
async fn failure_shows_the_interleaving_and_the_remedies() {
    let counter = Counter::default();
    let outcome = counter.race(async |_| locked(counter.add_blindly()).await.unwrap()).await;

    let text = format!("{:?}", outcome.unwrap_err());
    for words in ["The store loses the lock", "rival runs 2 step", "left: 1", "AND items = $old"] {
        assert!(text.contains(words), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_entrance_is_judged_by_its_write() {
    for (compares, entrance) in [true, false].into_iter().flat_map(|c| (0..7).map(move |e| (c, e)))
    {
        let counter = Counter::default();
        let shared = counter.clone();
        let add = move || {
            let counter = shared.clone();
            async move {
                if compares {
                    counter.add_by_comparing().await;
                } else {
                    counter.add_blindly().await;
                }
            }
        };
        let call = async |locks: LockClient| match entrance {
            0 => locked(add()).await.unwrap(),
            1 => locks.lock(key()).run(|_| add()).await.unwrap(),
            2 => locks.lock(key()).wait(Duration::ZERO).fencing().run(|_| add()).await.unwrap(),
            3 => locks.lock_all([key(), LockKey::literal("other")]).run(|_| add()).await.unwrap(),
            4 => {
                let _guard = locks.lock(key()).acquire().await.unwrap();
                add().await;
            }
            _ => {
                let mut app = Router::new().route("/", post(add.clone()));
                if entrance == 6 {
                    app = app.route_layer(FinishLayer::new());
                }
                let app = app.route_layer(LockLayer::new(&locks, "counter"));
                assert_eq!(app.oneshot(http::post("/")).await.unwrap().status(), 200);
            }
        };

        let outcome = counter.race(call).await;
        if compares {
            assert!(outcome.is_ok(), "entrance {entrance}: {outcome:?}");
        } else {
            assert_says(outcome, "rival runs 2 step");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn read_before_the_lock_is_found() {
    let counter = Counter::default();
    let add = async |_| {
        let old = counter.get().await;
        locked(counter.set(old + 1)).await.unwrap();
    };

    assert_says(counter.race(add).await, "runs 0 step(s)");
}

#[tokio::test(start_paused = true)]
async fn write_after_the_release_is_named() {
    let counter = Counter::default();
    let add = async |locks: LockClient| {
        let old = locks.lock(key()).run(|_| async { *counter.0.lock().await }).await.unwrap();
        yield_now().await;
        counter.set(old + 1).await;
    };
    let atomic = async |_| *counter.0.lock().await += 1;
    let check = async |(), ()| assert_eq!(counter.get().await, 2);

    assert_says(
        race(async || counter.set(0).await, add, atomic, check).await,
        "has released its lock",
    );
}

/// Only a rival that is paused between its read and its write loses an update here.
#[tokio::test(start_paused = true)]
async fn slow_second_call_is_not_mistaken_for_a_blocked_call() {
    let (counter, slow) = (Counter::default(), || sleep(Duration::from_secs(1)));
    let rival = async |_| {
        for _ in 0..3 {
            slow().await;
        }
        counter.add_blindly().await;
    };
    let first = async |_| locked(counter.add_by_comparing()).await.unwrap();
    let check = async |(), ()| assert_eq!(counter.get().await, 2);

    assert_says(race(async || counter.set(0).await, first, rival, check).await, "rival runs 4");
}

#[tokio::test(start_paused = true)]
async fn spawned_tasks_meet_when_the_calls_run_side_by_side() {
    let counter = Counter::default();
    let add = async |_| {
        let counter = counter.clone();
        let task =
            async { tokio::spawn(async move { counter.add_blindly().await }).await.unwrap() };
        locked(task).await.unwrap();
    };

    assert_says(counter.race(add).await, "side by side");
}

#[tokio::test(start_paused = true)]
async fn calls_that_block_each_other_both_go_on() {
    let (counter, row) = (Counter::default(), Mutex::new(()));
    let for_update = async || {
        let _row = row.lock().await;
        counter.add_blindly().await;
    };

    counter.race(async |_| locked(for_update()).await.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn tokens_grow_from_call_to_call_and_from_case_to_case() {
    let last = Cell::new(0);
    let token = async |locks: LockClient| {
        let ask = async |held: distlock::HeldLock| {
            yield_now().await;
            held.fencing_token().await.unwrap().get()
        };
        locks.lock(key()).run(ask).await.unwrap()
    };
    let check = async |first, rival| assert!(last.replace(rival) < first && first < rival);

    race(async || (), token, token, check).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn code_that_never_waits_is_no_pass() {
    let count = Cell::new(0);
    let add = async |locks: LockClient| {
        yield_now().await;
        let keys = ["a", "b", "c"].map(LockKey::literal);
        let body = async |held: distlock::HeldLock| {
            held.fencing_token().await.unwrap();
            count.set(count.get() + 1);
        };
        locks.lock_all(keys).run(body).await.unwrap();
        yield_now().await;
    };
    let outcome = race(async || count.set(0), add, add, async |(), ()| assert_eq!(count.get(), 2));

    assert_says(outcome.await, "never waits under its lock");
}

#[tokio::test(start_paused = true)]
async fn lock_of_another_client_or_none_is_no_pass() {
    let (counter, own) = (Counter::default(), LockClient::in_memory());
    let alone = async |_| own.lock(key()).run(|_| counter.add_blindly()).await.unwrap();
    let around = async |_| {
        own.lock(key()).run(|_| locked(counter.add_blindly())).await.unwrap().unwrap();
    };

    assert_says(counter.race(alone).await, "another client");
    assert_says(counter.race(around).await, "another client");
    assert_says(counter.race(async |_| counter.add_blindly().await).await, "took no lock");
}

#[tokio::test(start_paused = true)]
async fn check_that_always_fails_is_not_blamed_on_the_lock() {
    let call = async |_| locked(yield_now()).await.unwrap();

    assert_says(
        race(async || (), call, call, async |(), ()| panic!("no")).await,
        "did not overlap",
    );
}

#[tokio::test(start_paused = true)]
async fn calls_that_never_end_are_reported() {
    let pool = Mutex::new(());
    let call = async |_| {
        let _connection = pool.lock().await;
        locked(yield_now()).await.unwrap();
    };

    assert_says(
        race(async || (), call, call, async |(), ()| ()).await,
        "last connection of a pool",
    );
}

#[tokio::test(start_paused = true)]
async fn too_many_cases_are_no_pass() {
    let long = async || {
        for _ in 0..105 {
            yield_now().await;
        }
    };
    let call = async |_| locked(long()).await.unwrap();

    assert_says(race(async || (), call, call, async |(), ()| ()).await, "more than 100 steps");
}
