//! `finish`: a future that has got a lock runs to its end, though its caller drops it.
//!
//! Nothing here depends on the store, so the tests use memory and paused time.

use std::future::{Future, pending};
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::settings::OnLost;
use distlock::tasks::finish;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockErrorKind, LockKey, LockRequest};
use futures_util::FutureExt;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{sleep, timeout};

#[derive(Clone)]
struct Shop {
    locks: LockClient,
    store: MemoryStore,
    diary: Arc<Mutex<Vec<&'static str>>>,
}

/// Notes that work was dropped before its end.
struct Unfinished(Option<Shop>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(shop) = &self.0 {
            shop.note("dropped");
        }
    }
}

impl Shop {
    fn new() -> Self {
        let store = MemoryStore::new();
        let locks = LockClient::builder().memory_store(store.clone()).wait(WORK).build().unwrap();
        Self { locks, store, diary: Arc::default() }
    }

    fn lock(&self, key: &'static str) -> LockRequest {
        self.locks.lock(LockKey::literal(key))
    }

    fn is_held(&self, key: &str) -> bool {
        self.store.get(key).is_some()
    }

    fn note(&self, what: &'static str) {
        self.diary.lock().unwrap().push(what);
    }

    fn diary(&self) -> Vec<&'static str> {
        self.diary.lock().unwrap().clone()
    }

    /// Takes [`WORK`], and notes how it ends.
    async fn work(self) {
        let mut unfinished = Unfinished(Some(self.clone()));
        sleep(WORK).await;
        unfinished.0 = None;
        self.note("done");
    }

    /// Works under the lock of `request`.
    fn sale(&self, request: LockRequest) -> impl Future<Output = ()> + Send + use<> {
        let shop = self.clone();
        request.run(|_| shop.work()).map(drop)
    }
}

/// Drops `call` while its work is under way.
async fn give_up(call: impl Future) {
    assert!(timeout(MOMENT, call).await.is_err());
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

#[tokio::test(start_paused = true)]
async fn locked_function_that_has_begun_ends_under_its_lock() {
    let shop = Shop::new();

    give_up(finish(shop.sale(shop.lock("stock")))).await;

    sleep(WORK / 2).await;
    assert!(shop.is_held("stock"));
    sleep(WORK).await;
    assert_eq!((shop.diary(), shop.is_held("stock")), (vec!["done"], false));
}

#[tokio::test(start_paused = true)]
async fn caller_that_stays_gets_the_output_from_its_own_task() {
    tokio::task_local!(static TENANT: u8);
    let shop = Shop::new();
    let call = shop.lock("stock").run(|_| sleep(WORK).map(|()| TENANT.get()));

    assert_eq!(TENANT.scope(7, finish(call)).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn future_without_a_lock_is_cancelled_whatever_its_neighbours_hold() {
    let shop = Shop::new();
    let _guard = shop.lock("neighbour").acquire().await.unwrap();

    give_up(async {
        tokio::join!(finish(shop.clone().work()), shop.lock("other").run(|_| sleep(WORK)))
    })
    .await;

    assert_eq!(shop.diary(), ["dropped"]);
}

#[tokio::test(start_paused = true)]
async fn call_with_only_some_of_its_keys_is_cancelled() {
    let shop = Shop::new();
    let guard = shop.lock("second").acquire().await.unwrap();
    let both = shop.locks.lock_all(["first", "second"].map(LockKey::literal));
    let mut call = finish(shop.sale(both));
    assert!(timeout(Duration::from_millis(1), &mut call).await.is_err());
    assert!(shop.is_held("first"));

    drop(call);

    sleep(MOMENT).await;
    assert!(!shop.is_held("first"));
    guard.release().await.unwrap();
    sleep(2 * WORK).await;
    assert_eq!(shop.diary(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn guard_counts_if_it_is_attached_to_or_brought_in_for_a_scope() {
    let shop = Shop::new();
    let guard = shop.lock("attached").acquire().await.unwrap();
    let attach = shop.locks.attach(&guard.detach(WORK).await.unwrap());
    let guard = shop.lock("brought").acquire().await.unwrap();
    let (first, second) = (shop.clone().work(), shop.clone().work());

    give_up(finish(async move {
        let _guard = attach.await.unwrap();
        first.await;
    }))
    .await;
    give_up(finish(async move { guard.scope(second).await })).await;

    sleep(2 * WORK).await;
    assert_eq!(shop.diary(), ["done", "done"]);
}

#[tokio::test(start_paused = true)]
async fn outer_finish_sees_what_began_under_an_inner_one() {
    let shop = Shop::new();
    let (sale, after) = (shop.sale(shop.lock("stock")), shop.clone().work());

    give_up(finish(async {
        // The second one looks out for itself, and must not hide the first.
        tokio::join!(biased; finish(sale), finish(sleep(WORK)));
        after.await;
    }))
    .await;

    sleep(3 * WORK).await;
    assert_eq!(shop.diary(), ["done", "done"]);
}

#[tokio::test(start_paused = true)]
async fn loss_max_hold_and_shutdown_end_a_moved_locked_function() {
    for end in ["loss", "max_hold", "shutdown"] {
        for is_around in [false, true] {
            let shop = Shop::new();
            let max_hold = if end == "max_hold" { WORK / 4 } else { 2 * WORK };
            let request = shop.lock("stock").max_hold(max_hold);
            if is_around {
                give_up(request.run(|_| finish(shop.clone().work()))).await;
            } else {
                give_up(finish(shop.sale(request))).await;
            }
            assert_eq!(shop.diary(), [""; 0]);

            match end {
                "loss" => shop.store.remove("stock"),
                "shutdown" => drop(shop.locks.shutdown(MOMENT).await),
                _ => {}
            }

            sleep(WORK / 2).await;
            assert_eq!((shop.diary(), shop.is_held("stock")), (vec!["dropped"], false), "{end}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locks_around_it_last_until_its_end_and_can_be_entered() {
    let shop = Shop::new();
    let (work, nested) = (shop.clone().work(), shop.sale(shop.lock("inner").wait(Duration::ZERO)));
    let inner = shop.lock("inner").run(|_| finish(work.then(|()| nested)));

    give_up(shop.lock("outer").run(|_| inner)).await;

    // Before the task was ever polled.
    assert!(shop.lock("outer").try_acquire().await.unwrap().is_none());
    sleep(WORK + WORK / 2).await;
    assert!(shop.is_held("outer") && shop.is_held("inner"));
    sleep(WORK).await;
    assert_eq!(shop.diary(), ["done", "done"]);
    assert!(!shop.is_held("outer") && !shop.is_held("inner"));
    assert!(shop.locks.stats().locks.iter().all(|lock| lock.dropped_bodies == 0));
}

#[tokio::test(start_paused = true)]
async fn loss_of_a_lock_around_it_drops_it_before_the_call_returns() {
    let shop = Shop::new();

    let call = shop.lock("stock").run(|_| {
        shop.store.remove("stock");
        finish(shop.clone().work())
    });

    assert_eq!(call.await.unwrap_err().kind(), LockErrorKind::Lost { completed: false });
    assert_eq!(shop.diary(), ["dropped"]);
}

#[tokio::test(start_paused = true)]
async fn loss_that_is_only_signalled_does_not_stop_it() {
    let shop = Shop::new();
    give_up(shop.lock("stock").on_lost(OnLost::Signal).run(|_| finish(shop.clone().work()))).await;

    shop.store.remove("stock");

    sleep(2 * WORK).await;
    assert_eq!(shop.diary(), ["done"]);
}

#[tokio::test(start_paused = true)]
async fn it_is_not_moved_after_the_lock_around_it_was_released() {
    let shop = Shop::new();
    let mut work = finish(shop.clone().work());
    shop.lock("stock").run(|_| give_up(&mut work)).await.unwrap();

    drop(work);

    assert_eq!(shop.diary(), ["dropped"]);
}

#[test]
fn drop_outside_of_any_runtime_moves_it_to_the_runtime_that_polled_it() {
    let runtime = runtime();
    let shop = runtime.block_on(async { Shop::new() });
    let mut call = finish(shop.sale(shop.lock("stock")));
    runtime.block_on(give_up(&mut call));
    assert!(Handle::try_current().is_err());

    drop(call);

    runtime.block_on(async { sleep(2 * WORK).await });
    assert_eq!(shop.diary(), ["done"]);
}

#[test]
fn runtime_that_shuts_down_drops_it() {
    let runtime = runtime();
    let shop = runtime.block_on(async { Shop::new() });
    runtime.spawn(finish(finish(shop.sale(shop.lock("stock")))));
    runtime.block_on(async { sleep(MOMENT).await });

    drop(runtime);

    assert_eq!(shop.diary(), ["dropped"]);
}

#[tokio::test(start_paused = true)]
async fn future_that_panicked_is_never_polled_again() {
    let shop = Shop::new();
    let body = shop.lock("stock").run(|_| sleep(WORK).map(|()| panic!("the body's own")));
    let mut body: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(body);
    let witness = shop.clone();
    let mut call = finish(std::future::poll_fn(move |cx| {
        witness.note("polled");
        body.as_mut().poll(cx)
    }));
    assert!(AssertUnwindSafe(&mut call).catch_unwind().await.is_err());
    let before = shop.diary();

    drop(call);

    sleep(crate::common::SETTLES).await;
    give_up(pending::<()>()).await;
    assert_eq!((shop.diary(), shop.is_held("stock")), (before, false));
}

const WORK: Duration = Duration::from_mins(1);
const MOMENT: Duration = Duration::from_secs(1);
