//! Buyers who arrive at the worst moment: while another buyer's write is in flight.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::shop::{LIMIT, SKUS, Shop, WRITE};

const SEED: u64 = 0x5EED;

/// For each SKU. In the first round, a `LockClient` does not know yet how long a sale takes.
const ROUNDS: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub(super) sku_id: u64,
    pub(super) buyer: u64,
    /// The index of the instance that gets the order.
    pub(super) instance: usize,
    /// When the buyer leaves, if it does: late in its write. The key of a dropped function stays for a
    /// multiple of the function's age, which then leaves a busy machine about a second to spare.
    pub(super) patience: Duration,
    /// The number of digits, if the buyer pads the SKU's id.
    pub(super) digits: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Sold,
    /// Another buyer had the lock for the whole `wait`.
    Busy,
    /// The store's reply missed the default timeout, as it can on a busy machine.
    Unavailable,
    NotFound,
    /// The buyer left without an answer.
    Left,
}

/// Runs rounds in which one buyer orders through `first`, and others order the same SKU through `next`
/// while the first buyer's write is in flight. Then asserts the books, and returns the outcomes.
pub(super) async fn rush(
    shop: &Shop,
    first: impl AsyncFn(Order) -> Outcome,
    next: impl AsyncFn(Order) -> Outcome,
) -> Vec<Outcome> {
    let of_sku = async |sku_id| {
        let (mut orders, mut outcomes) = (Orders::of(sku_id), Vec::new());
        for _ in 0..ROUNDS {
            let order = orders.draw();
            let leading = insist(shop, order, &first).shared();
            tokio::select! {
                _ = leading.clone() => {}
                () = shop.writes_for(order.buyer) => {}
            }
            let count = orders.random.usize(1..=2);
            let following = join_all((0..count).map(|_| insist(shop, orders.draw(), &next)));
            let (led, followed) = tokio::join!(leading, following);
            outcomes.push(led);
            outcomes.extend(followed);
        }
        outcomes
    };
    let outcomes = timeout(LIMIT, join_all(SKUS.map(of_sku))).await.expect("all buyers are done");
    let outcomes = outcomes.concat();
    let served = outcomes.iter().filter(|(_, outcome)| *outcome == Outcome::Sold);
    shop.assert_books(served.map(|(buyer, _)| *buyer)).await;
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Drops `call` while its write is in flight.
pub(super) async fn leave(
    shop: &Shop,
    order: Order,
    call: impl Future<Output = Outcome>,
) -> Outcome {
    tokio::select! {
        biased;
        () = shop.writes_for(order.buyer).then(|()| sleep(order.patience)) => Outcome::Left,
        outcome = call => outcome,
    }
}

/// Asserts that some buyers left during their write, and that all others were served.
#[track_caller]
pub(super) fn assert_served_unless_left(outcomes: &[Outcome]) {
    assert!(outcomes.contains(&Outcome::Left), "{outcomes:?}");
    assert!(outcomes.iter().all(|it| matches!(it, Outcome::Sold | Outcome::Left)), "{outcomes:?}");
}

#[track_caller]
pub(super) fn assert_all_served(outcomes: &[Outcome]) {
    assert!(outcomes.iter().all(|it| *it == Outcome::Sold), "{outcomes:?}");
}

/// The orders for one SKU, which are the same in each run.
pub(super) struct Orders {
    sku_id: u64,
    buyer: u64,
    random: fastrand::Rng,
}

impl Orders {
    pub(super) fn of(sku_id: u64) -> Self {
        Self { sku_id, buyer: 100 * sku_id, random: fastrand::Rng::with_seed(SEED + sku_id) }
    }

    pub(super) fn draw(&mut self) -> Order {
        self.buyer += 1;
        Order {
            sku_id: self.sku_id,
            buyer: self.buyer,
            instance: self.random.usize(0..2),
            patience: WRITE * self.random.u32(60..=80) / 100,
            digits: self.random.usize(2..=4),
        }
    }
}

/// Repeats `order` for as long as it ends before its write. Returns the buyer and the last outcome.
async fn insist(shop: &Shop, order: Order, buy: &impl AsyncFn(Order) -> Outcome) -> (u64, Outcome) {
    loop {
        match buy(order).await {
            Outcome::Busy | Outcome::Unavailable | Outcome::Left
                if !shop.has_written_for(order.buyer) => {}
            outcome => return (order.buyer, outcome),
        }
    }
}
