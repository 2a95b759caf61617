//! A call with several keys that waits for a hot one does not keep the others from everybody else.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use testkit::Store;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, literal, ms};

const SALE: Duration = ms(10);

/// Two instances, on which buyers and carts come again as soon as they are done.
struct Shop {
    instances: [LockClient; 2],
    customers: JoinSet<()>,
    served_carts: Arc<AtomicUsize>,
}

impl Shop {
    /// Opens with so many buyers for each of the `hot` items, and three customers with this `cart`.
    async fn open(store: &Store, hot: &[(&'static str, usize)], cart: &'static [&str]) -> Self {
        let instances = [store.client(), store.client()];
        let mut shop = Self { instances, customers: JoinSet::new(), served_carts: Arc::default() };
        for &(item, buyers) in hot {
            for client in shop.instances.iter().cycle().take(buyers) {
                let client = client.clone();
                shop.customers.spawn(async move {
                    loop {
                        client.on(item).wait(LONG).run(|_| sleep(SALE)).await.unwrap();
                    }
                });
            }
        }
        for client in shop.instances.iter().cycle().take(3) {
            let client = client.clone();
            sleep(ms(100)).await;
            let served = Arc::clone(&shop.served_carts);
            shop.customers.spawn(async move {
                loop {
                    let items = client.lock_all(cart.iter().map(|item| literal(item)));
                    match items.run(|_| sleep(SALE)).await {
                        Ok(()) => _ = served.fetch_add(1, Ordering::Relaxed),
                        Err(error) => assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}"),
                    }
                }
            });
        }
        shop
    }

    /// Tries 40 times to buy item 1 alone. Returns how often that worked, and how many carts were
    /// served meanwhile.
    async fn sales(&mut self) -> (usize, usize) {
        let (mut sold, carts_before) = (0, self.served_carts.load(Ordering::Relaxed));
        for client in self.instances.iter().cycle().take(40) {
            let next = Instant::now() + ms(377);
            let sale = client.on("item:1").wait(ms(300)).run(|_| sleep(SALE));
            match sale.await {
                Ok(()) => sold += 1,
                Err(error) => assert_eq!(error.kind(), LockErrorKind::Timeout, "{error}"),
            }
            tokio::time::sleep_until(next).await;
        }
        assert!(self.customers.try_join_next().is_none(), "a customer has panicked");
        let carts = self.served_carts.load(Ordering::Relaxed) - carts_before;
        println!("item 1 alone: {sold} of 40; carts: {carts}");
        (sold, carts)
    }
}

#[tokio::test(start_paused = true)]
async fn hot_key_blocks_no_other_key_and_calls_with_several_keys_are_served() {
    let mut shop = Shop::open(&Store::memory(), &[("item:8", 200)], &["item:1", "item:8"]).await;

    let (sold, carts) = shop.sales().await;

    assert!(sold >= 38 && carts >= 15, "{sold}, {carts}");
}

#[tokio::test(start_paused = true)]
async fn calls_with_many_busy_keys_are_served() {
    let store = Store::memory();
    let instances = [store.client(), store.client()];
    let items: Vec<_> = (0..10).map(|number| literal(&format!("item:{number}"))).collect();
    for (number, item) in items.iter().enumerate() {
        let sale = instances[number % 2].lock(item.clone()).wait(LONG);
        tokio::spawn(async move {
            // Pauses of 200 ms on average, which differ from item to item.
            for pause in (0..).step_by(37 * (number + 1)) {
                sleep(ms(pause % 401)).await;
                sale.clone().run(|_| sleep(ms(200))).await.unwrap();
            }
        });
    }

    for _ in 0..200 {
        sleep(ms(500)).await;
        instances[0].lock_all(items.clone()).run(|_| sleep(SALE)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn call_with_two_hot_keys_is_served() {
    let hot = [("item:8", 50), ("item:9", 50)];
    let mut shop = Shop::open(&Store::memory(), &hot, &["item:8", "item:9"]).await;

    let (_, carts) = shop.sales().await;

    assert!(carts >= 10, "{carts}");
}

/// Carts that took item 1 for a hot one would make each other wait for it from then on.
#[tokio::test(start_paused = true)]
async fn one_slow_sale_does_not_block_its_item_for_good() {
    let mut shop = Shop::open(&Store::memory(), &[("item:8", 200)], &["item:1", "item:8"]).await;
    shop.instances[0].on("item:1").wait(LONG).run(|_| sleep(ms(2_000))).await.unwrap();

    let (sold, carts) = shop.sales().await;

    assert!(sold >= 38 && carts >= 15, "{sold}, {carts}");
}

#[tokio::test(start_paused = true)]
async fn key_that_was_let_go_keeps_no_min_hold_and_is_counted_once() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.client());
    let busy = other.on("b").acquire().await.unwrap();
    tokio::spawn(client.on("b").run(|_| async {}));
    sleep(ms(10)).await;
    let both = client.lock_all(["b", "a"].map(literal)).name("cart").min_hold(LONG).wait(LONG);
    let call = tokio::spawn(both.acquire());
    let counts = || {
        let stats = client.stats();
        let cart = stats.locks.iter().find(|lock| lock.name == "cart").unwrap();
        (cart.acquired, cart.failed)
    };
    sleep(ms(100)).await;
    assert_eq!(counts(), (0, 0));

    // The call gets `b`, finds `a` taken, and must not wait for it with `b` in its hands.
    let rival = other.on("a").try_acquire().await.unwrap().expect("the call begins with b");
    busy.release().await.unwrap();
    sleep(ms(100)).await;
    assert_eq!(store.owner_of("b").await, None);
    rival.release().await.unwrap();

    let guard = call.await.unwrap().unwrap();
    assert_eq!((guard.key(), counts()), ("a", (2, 0)));
    guard.release().await.unwrap();
    assert_eq!([store.remaining("a").await, store.remaining("b").await], [Some(LONG); 2]);
}

#[tokio::test(start_paused = true)]
async fn call_that_enters_an_outer_lock_keeps_its_keys_in_order() {
    let store = Store::memory();
    let client = store.client();
    let busy = store.client().on("c").acquire().await.unwrap();
    let inner = |_| client.lock_all(["a", "b", "c"].map(literal)).run(|_| async {});
    let meanwhile = async {
        sleep(ms(1_000)).await;
        assert!(store.owner_of("a").await.is_some());
        busy.release().await.unwrap();
    };

    let (outcome, ()) = tokio::join!(client.on("b").run(inner), meanwhile);

    outcome.unwrap().unwrap();
}
