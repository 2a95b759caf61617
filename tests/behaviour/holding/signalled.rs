//! A function with `on_lost = "signal"` runs to its end, though its steps take locks of their own.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::Router;
use axum::routing::post;
use distlock::layer::LockLayer;
use distlock::settings::{LockOptions, OnLost};
use distlock::testing::MemoryStore;
use distlock::{
    HeldLock, LockClient, LockError, LockErrorKind, LockRequest, distributed_lock, lock_template,
};
use testkit::{Store, on_every_store, unique_key};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

use crate::common::{LONG, LockText, RENEWED, SOON, literal, ms};

on_every_store! {
    reentry_runs_on_after_a_loss_and_begins_after_it,
    step_under_a_semaphore_runs_on_after_a_loss: groups,
}

const LOST: LockErrorKind = LockErrorKind::Lost { completed: false };
const PERMIT: LockOptions = LockOptions::new().max_holders(3);

/// Loses the lock, and then waits once, so that it can be cancelled.
async fn outlive(store: &Store, held: &HeldLock) -> &'static str {
    store.remove(held.key()).await;
    held.lost().await;
    yield_now().await;
    "paid"
}

async fn reentry_runs_on_after_a_loss_and_begins_after_it(store: Store) {
    let (key, client) = (unique_key("refund"), store.client());

    let refund = client.on(&key).lease(RENEWED).on_lost(OnLost::Signal).run(async |_| {
        let paid = client.on(&key).run(async |held| outlive(&store, &held).await).await?;
        let booked = client.on(&key).run(async |held| held.is_lost()).await?;
        Ok::<_, LockError>((paid, booked))
    });

    assert_eq!(refund.await.unwrap().unwrap(), ("paid", true));
}

async fn step_under_a_semaphore_runs_on_after_a_loss(store: Store) {
    let client = store.client();
    let permit = client.on(&unique_key("provider")).options(PERMIT).lease(RENEWED);

    let refund = client.on(&unique_key("refund")).on_lost(OnLost::Signal);
    let refund = refund.run(|_| permit.run(async |held| outlive(&store, &held).await));

    assert_eq!(refund.await.unwrap().unwrap(), "paid");
}

#[derive(Clone)]
struct Shop {
    store: MemoryStore,
    locks: LockClient,
}

type Step = fn(&Shop) -> LockRequest;

impl Shop {
    fn new() -> Self {
        let store = MemoryStore::new();
        Self { locks: LockClient::builder().memory_store(store.clone()).build().unwrap(), store }
    }

    fn refund(&self) -> LockRequest {
        self.locks.on("refund").on_lost(OnLost::Signal)
    }

    fn permit(&self) -> LockRequest {
        self.locks.on("provider").options(PERMIT)
    }

    /// Loses the locks of `keys` while it waits for the provider.
    async fn pay(&self, keys: &[&str]) {
        for key in keys {
            self.store.lose(key);
        }
        sleep(LONG).await;
    }
}

#[tokio::test(start_paused = true)]
async fn attribute_inherits_through_several_steps() {
    #[distributed_lock(key = "refund", client = shop.locks, on_lost = "signal")]
    async fn refund(shop: &Shop) -> Result<&'static str, LockError> {
        pay(shop).await
    }
    #[distributed_lock(key = "provider", client = shop.locks, max_holders = 3)]
    async fn pay(shop: &Shop) -> Result<&'static str, LockError> {
        shop.pay(&["refund", "provider"]).await;
        book(shop).await
    }
    #[distributed_lock(keys = ["refund", "provider"], client = shop.locks, max_holders = 3)]
    async fn book(shop: &Shop) -> Result<&'static str, LockError> {
        yield_now().await;
        write(shop)
    }
    #[distributed_lock(key = "refund", client = shop.locks)]
    fn write(shop: &Shop) -> Result<&'static str, LockError> {
        Ok("booked")
    }

    assert_eq!(refund(&Shop::new()).await.unwrap(), "booked");
}

#[tokio::test(start_paused = true)]
async fn layer_inherits_from_an_outer_layer() {
    let shop = Shop::new();
    let refund = LockLayer::new(&shop.locks, "refund").on_lost(OnLost::Signal);
    let permit = LockLayer::new(&shop.locks, "provider").options(PERMIT);
    let pay = async move || shop.pay(&["refund", "provider"]).await;
    let app = Router::new().route("/", post(pay).route_layer((refund, permit)));

    assert_eq!(app.oneshot(testkit::http::post("/")).await.unwrap().status(), 200);
}

#[tokio::test(start_paused = true)]
async fn scope_of_a_guard_inherits_only_inside_the_function() {
    let shop = Shop::new();
    let inside = shop.refund().run(async |_| {
        let permit = shop.permit().acquire().await?;
        permit.scope(shop.pay(&["provider"])).await
    });
    inside.await.unwrap().unwrap();

    let permit = shop.refund().run(|_| shop.permit().acquire()).await.unwrap().unwrap();
    let outside = permit.scope(shop.pay(&["provider"])).await;

    assert_eq!(outside.unwrap_err().kind(), LOST);
}

#[tokio::test(start_paused = true)]
async fn reentry_inherits_beneath_another_lock_that_is_still_held() {
    let shop = Shop::new();
    let reentry = || shop.locks.on("refund").run(|_| shop.pay(&["refund"]));

    let refund = shop.refund().run(|_| shop.locks.on("ledger").run(|_| reentry()));

    refund.await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn step_that_asks_for_it_or_protects_other_data_is_still_cancelled() {
    let steps: [(&str, Step); _] = [
        ("re-entry with cancel", |shop| shop.locks.on("refund").on_lost(OnLost::Cancel)),
        ("semaphore with cancel", |shop| shop.permit().on_lost(OnLost::Cancel)),
        ("exclusive lock", |shop| shop.locks.on("provider")),
        ("semaphore of one", |shop| shop.locks.on("provider").max_holders(1)),
        ("read lock", |shop| shop.locks.on("provider").shared()),
        ("several keys", |shop| shop.locks.lock_all(["refund", "provider"].map(literal))),
    ];
    for (case, step) in steps {
        let shop = Shop::new();

        let refund = shop.refund().run(|_| step(&shop).run(|_| shop.pay(&["refund", "provider"])));

        assert_eq!(refund.await.unwrap().map_err(|error| error.kind()), Err(LOST), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn step_is_still_cancelled_at_its_own_max_hold() {
    let shop = Shop::new();
    for step in [shop.locks.on("refund"), shop.permit()] {
        let refund = shop.refund().run(|_| step.max_hold(ms(500)).run(|_| pending::<()>()));

        assert_eq!(refund.await.unwrap().unwrap_err().kind(), LockErrorKind::HoldLimit);
    }
}

#[tokio::test(start_paused = true)]
async fn step_with_a_max_hold_still_runs_after_a_loss() {
    lock_template!(REFUND = "refund", max_hold = "5m");
    #[distributed_lock(key = REFUND.key(), client = shop.locks, on_lost = "signal")]
    async fn refund(shop: &Shop) -> Result<&'static str, LockError> {
        shop.pay(&["refund"]).await;
        book(shop).await
    }
    #[distributed_lock(key = REFUND.key(), client = shop.locks)]
    async fn book(shop: &Shop) -> Result<&'static str, LockError> {
        yield_now().await;
        Ok("booked")
    }

    assert_eq!(refund(&Shop::new()).await.unwrap(), "booked");
}

/// Makes a step that loses the locks of the keys in `lost`, and then hangs. Returns its error.
async fn hang(shop: &Shop, request: LockRequest, way: Way, lost: &[&str]) -> LockErrorKind {
    let work = async {
        for key in lost {
            shop.store.lose(key);
        }
        pending::<()>().await;
    };
    let outcome = match way {
        Way::Call => request.run(|_| work).await,
        Way::Guard => request.acquire().await.unwrap().scope(work).await,
    };
    outcome.unwrap_err().kind()
}

#[derive(Clone, Copy, Debug)]
enum Way {
    Call,
    Guard,
}

/// Each step that inherits `signal`, in each way, with and without an earlier loss.
fn steps() -> impl Iterator<Item = (Step, Way, &'static [&'static str])> {
    let requests: [Step; _] = [|shop| shop.locks.on("refund"), Shop::permit];
    let losses: [&[&str]; _] = [&[], &["refund", "provider"]];
    let ways = move |request| [Way::Call, Way::Guard].map(|way| (request, way));
    let steps = requests.into_iter().flat_map(ways);
    steps.flat_map(move |(request, way)| losses.map(|lost| (request, way, lost)))
}

#[tokio::test(start_paused = true)]
async fn hanging_step_is_cancelled_at_the_max_hold_of_its_client() {
    for (request, way, lost) in steps() {
        let store = MemoryStore::new();
        let builder = LockClient::builder().memory_store(store.clone());
        let shop = Shop { locks: builder.lease(ms(1_000)).max_hold(SOON).build().unwrap(), store };
        let start = Instant::now();

        let refund = shop.refund().run(|_| hang(&shop, request(&shop), way, lost));

        let kind = timeout(LONG, refund).await.expect("the step is cancelled").unwrap();
        assert_eq!(kind, LockErrorKind::HoldLimit, "{way:?}, {lost:?}");
        assert!(start.elapsed().abs_diff(SOON) < ms(100), "{way:?}, {lost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_step_is_cancelled_when_a_shutdown_ends() {
    for (request, way, lost) in steps() {
        let (shop, start) = (Shop::new(), Instant::now());
        // In a task of its own, so that only the library wakes it.
        let of_task = shop.clone();
        let refund = tokio::spawn(async move {
            let shop = &of_task;
            shop.refund().run(|_| hang(shop, request(shop), way, lost)).await
        });
        sleep(LONG).await;

        let shut_down = shop.locks.shutdown(SOON).await;

        let kind = timeout(LONG, refund).await.expect("the step is cancelled").unwrap().unwrap();
        assert_eq!(kind, LockErrorKind::ShutDown, "{way:?}, {lost:?}");
        assert!(start.elapsed().abs_diff(LONG + SOON) < ms(100), "{way:?}, {lost:?}");
        shut_down.unwrap();
    }
}

/// Makes up to 600 steps of a second on the key of the refund, and loses that key first if `is_lost`.
/// Returns how many were done, and the error of the last one.
async fn batch(shop: &Shop, step: &LockOptions, is_lost: bool) -> (u32, Option<LockErrorKind>) {
    if is_lost {
        shop.store.lose("refund");
    }
    let step = || shop.locks.on("refund").options(step.clone());
    for done in 0..600 {
        if let Err(error) = step().run(|_| sleep(ms(1_000))).await {
            let next = step().run(async |_| ()).await;
            assert_eq!(next.expect_err("the next step is refused").kind(), error.kind());
            return (done, Some(error.kind()));
        }
    }
    (600, None)
}

#[tokio::test(start_paused = true)]
async fn loop_of_steps_ends_at_the_outer_max_hold_unless_they_set_signal() {
    let cases = [
        (LockOptions::new(), (10, Some(LockErrorKind::HoldLimit))),
        (LockOptions::new().on_lost(OnLost::Signal), (600, None)),
    ];
    for (step, expected) in cases {
        for is_lost in [false, true] {
            let shop = Shop::new();

            let refund = shop.refund().max_hold(ms(10_500)).run(|_| batch(&shop, &step, is_lost));

            assert_eq!(refund.await.unwrap(), expected, "lost: {is_lost}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn loop_of_steps_ends_with_a_shutdown_unless_they_set_signal() {
    let cases = [
        (LockOptions::new(), (10, Some(LockErrorKind::ShutDown))),
        (LockOptions::new().on_lost(OnLost::Signal), (600, None)),
    ];
    for (step, expected) in cases {
        for is_lost in [false, true] {
            let shop = Shop::new();
            let refund = shop.refund().run(|_| batch(&shop, &step, is_lost));

            let (refund, _released_in_time) =
                tokio::join!(biased; refund, shop.locks.shutdown(ms(10_500)));

            assert_eq!(refund.unwrap(), expected, "lost: {is_lost}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn layer_that_inherits_still_cancels_its_handler_at_max_hold() {
    let locks = LockClient::builder().memory_store(MemoryStore::new()).max_hold(SOON);
    let locks = locks.build().unwrap();
    let refund = LockLayer::new(&locks, "refund").on_lost(OnLost::Signal);
    let permit = LockLayer::new(&locks, "provider").options(PERMIT);
    let app = Router::new().route("/", post(pending::<()>).route_layer((refund, permit)));

    let response = timeout(LONG, app.oneshot(testkit::http::post("/"))).await;

    assert_eq!(response.expect("the handler is cancelled").unwrap().status(), 500);
}

#[tokio::test(start_paused = true)]
async fn semaphore_in_a_function_without_signal_is_cancelled() {
    let shop = Shop::new();

    let sale = shop.locks.on("sale").run(|_| shop.permit().run(|_| shop.pay(&["provider"])));

    assert_eq!(sale.await.unwrap().unwrap_err().kind(), LOST);
}

#[test]
fn synchronous_function_reenters_after_a_loss_only_with_signal() {
    #[distributed_lock(key = "refund", client = shop.locks, guard = held)]
    fn by_default(shop: &Shop, books: &Cell<u32>) -> Result<(), LockError> {
        lose_and_book(shop, &held, books)
    }
    #[distributed_lock(key = "refund", client = shop.locks, guard = held, on_lost = "signal")]
    fn with_signal(shop: &Shop, books: &Cell<u32>) -> Result<(), LockError> {
        lose_and_book(shop, &held, books)
    }
    fn lose_and_book(shop: &Shop, held: &HeldLock, books: &Cell<u32>) -> Result<(), LockError> {
        shop.store.lose("refund");
        held.blocking_extend(LONG).expect_err("the renewal finds the loss");
        shop.locks.blocking().lock(literal("refund")).run(|_| books.set(books.get() + 1))
    }
    let books = Cell::new(0);

    assert_eq!(by_default(&Shop::new(), &books).unwrap_err().kind(), LOST);
    with_signal(&Shop::new(), &books).unwrap();

    assert_eq!(books.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn next_instance_does_not_overtake_a_step_that_a_shutdown_has_cancelled() {
    let steps: [(&str, Step); _] = [
        ("semaphore", Shop::permit),
        ("semaphore with cancel", |shop| shop.permit().on_lost(OnLost::Cancel)),
        ("read lock", |shop| shop.locks.on("provider").shared()),
        ("re-entry", |shop| shop.locks.on("refund")),
    ];
    for (case, step) in steps {
        for way in [Way::Call, Way::Guard] {
            let (shop, cancelled_at) = (Shop::new(), Cell::new(None));
            let next = LockClient::builder().memory_store(shop.store.clone()).build().unwrap();
            let refund = shop.refund().run(async |_| {
                hang(&shop, step(&shop), way, &[]).await;
                cancelled_at.set(Some(Instant::now()));
            });
            let retry = next.on("refund").wait(LONG).run(async |_| Instant::now());

            let (_, _, begun_at) = tokio::join!(biased; refund, shop.locks.shutdown(SOON), retry);

            // The step's request is still on its way to the provider.
            let lands_at = cancelled_at.get().unwrap() + ms(1_000);
            assert!(begun_at.unwrap() >= lands_at, "{case}, {way:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn step_that_outlives_its_lock_is_not_woken_by_the_end_of_each_other_call() {
    const CALLS: u64 = 1_000;
    let (shop, polls) = (Shop::new(), Arc::new(AtomicU64::new(0)));
    let mut calls = JoinSet::new();
    for number in 0..CALLS {
        let (shop, polls, key) = (shop.clone(), Arc::clone(&polls), format!("refund:{number}"));
        let mut refund =
            Box::pin(shop.locks.on(&key).on_lost(OnLost::Signal).run(async move |_| {
                let step = shop.locks.on(&key).run(async |_| {
                    shop.store.lose(&key);
                    sleep(LONG + ms(number)).await;
                });
                step.await
            }));
        calls.spawn(poll_fn(move |cx| {
            polls.fetch_add(1, Ordering::Relaxed);
            refund.as_mut().poll(cx)
        }));
    }
    sleep(LONG - SOON).await;

    let (shut_down, refunds) = tokio::join!(shop.locks.shutdown(LONG), calls.join_all());

    shut_down.unwrap();
    assert!(refunds.iter().all(|refund| matches!(refund, Ok(Ok(())))));
    let polls = polls.load(Ordering::Relaxed);
    assert!(polls <= 10 * CALLS, "{polls} polls");
}

#[tokio::test(start_paused = true)]
async fn step_that_reaches_its_own_max_hold_does_not_keep_its_callers_key() {
    let shop = Shop::new();
    let step = shop.permit().max_hold(ms(300));

    shop.refund().run(|_| hang(&shop, step, Way::Call, &[])).await.unwrap();

    assert!(shop.locks.on("refund").try_acquire().await.unwrap().is_some());
}
