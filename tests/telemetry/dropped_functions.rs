//! A body that its caller drops half-way is counted and logged; one that goes on keeps its span.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use distlock::tasks::finish;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey, LockRequest, lock_key};
use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{Instrument, Span, info_span};

use crate::log::{about, warnings};

async fn give_up(call: impl Future) {
    assert!(timeout(SECOND, call).await.is_err());
}

fn lock(locks: &LockClient, key: &'static str) -> LockRequest {
    locks.lock(LockKey::literal(key))
}

fn dropped(locks: &LockClient) -> Vec<(String, u64)> {
    let all = locks.stats().locks.into_iter().map(|lock| (lock.name, lock.dropped_bodies));
    all.filter(|(_, count)| *count > 0).collect()
}

#[tokio::test(start_paused = true)]
async fn each_is_counted_and_the_first_of_a_name_logged_with_the_remedy() {
    if testkit::ran_in_own_process() {
        return;
    }
    drop(warnings());
    let locks = LockClient::in_memory();

    for sku_id in 0..3 {
        give_up(locks.lock(lock_key!("stock:<sku_id>")).run(|_| pending::<()>())).await;
    }
    let guard = lock(&locks, "cache").acquire().await.unwrap();
    give_up(guard.scope(pending::<()>())).await;

    assert_eq!(dropped(&locks), [("cache".into(), 1), ("stock:<sku_id>".into(), 3)]);
    let told = about("dropped half-way");
    let [stock, cache] = &told[..] else { panic!("{told:?}") };
    assert!(stock.contains("distlock.lock=stock:<sku_id>"), "{stock}");
    assert!(stock.contains("FinishLayer") && stock.contains("tasks::finish"), "{stock}");
    assert!(cache.contains("distlock.lock=cache"), "{cache}");
}

#[tokio::test(start_paused = true)]
async fn nested_locked_functions_that_are_dropped_together_count_once() {
    let locks = LockClient::in_memory();
    let nested = |key| lock(&locks, key).run(|_| pending::<()>());

    give_up(lock(&locks, "all").run(|_| lock(&locks, "all").run(|_| nested("all")))).await;
    let retries = async |_| {
        give_up(nested("inner")).await;
        // The next nested call would spend its time waiting for the statements of the first.
        sleep(2 * SECOND).await;
        give_up(nested("inner")).await;
    };
    lock(&locks, "inner").run(retries).await.unwrap();

    assert_eq!(dropped(&locks), [("all".into(), 1), ("inner".into(), 2)]);
}

#[tokio::test(start_paused = true)]
async fn waits_losses_panics_and_guards_are_not_counted() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();

    let guard = lock(&locks, "held").acquire().await.unwrap();
    give_up(lock(&locks, "held").run(|_| pending::<()>())).await;
    drop(guard.scope(pending::<()>()));
    drop(guard);
    let lost = lock(&locks, "outer").run(|_| {
        store.remove("outer");
        lock(&locks, "inner").run(|_| pending::<()>())
    });
    lost.await.unwrap_err();
    {
        // Dropped only after the panic was caught.
        let call = pin!(lock(&locks, "panics").run(|_| sleep(SECOND).map(|()| panic!("its own"))));
        assert!(AssertUnwindSafe(call).catch_unwind().await.is_err());
    }

    assert_eq!(dropped(&locks), []);
}

#[tokio::test(start_paused = true)]
async fn moved_locked_function_keeps_the_span_of_its_last_poll() {
    if testkit::ran_in_own_process() {
        return;
    }
    tracing::subscriber::set_global_default(tracing_subscriber::registry()).unwrap();
    let locks = LockClient::in_memory();
    let (tell, told) = oneshot::channel();
    let mut call = finish(lock(&locks, "stock").run(async |_| {
        sleep(10 * SECOND).await;
        tell.send(Span::current().metadata().map(|span| span.name())).unwrap();
    }));
    give_up((&mut call).instrument(info_span!("request"))).await;

    drop(call);

    assert_eq!(told.await.unwrap(), Some("request"));
}

const SECOND: Duration = Duration::from_secs(1);
