//! A function with `on_lost = "signal"` runs to its end, though its steps take locks of their own.

use std::cell::Cell;
use std::future::pending;

use axum::Router;
use axum::routing::post;
use distlock::layer::LockLayer;
use distlock::settings::{LockOptions, OnLost};
use distlock::testing::MemoryStore;
use distlock::{HeldLock, LockClient, LockError, LockErrorKind, LockRequest, distributed_lock};
use testkit::{Store, on_every_store, unique_key};
use tokio::task::yield_now;
use tower::ServiceExt;

use crate::common::{LONG, LockText, RENEWED, literal, ms};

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
        tokio::time::sleep(LONG).await;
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
    type Step = fn(&Shop) -> LockRequest;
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
