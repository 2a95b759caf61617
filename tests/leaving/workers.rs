//! A sweep of workers that call in a loop with a timeout, after one call has hung.
//!
//! The rule: a caller whose timeout is at least twice its work, alone on a healthy store, is served again.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use distlock::{LockError, lock_key};
use fastrand::Rng;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{ITEM, Shop, ms};

#[derive(Clone, Copy, Debug)]
struct Worker {
    shape: Shape,
    history: History,
    work: Duration,
    timeout: Duration,
    pause: Duration,
}

/// The locks around a worker's write.
#[derive(Clone, Copy, Debug)]
enum Shape {
    OneKey,
    /// One key, while other callers hang up on other keys of its name.
    BesideHangUps,
    Reentry,
    SecondKeyInside,
    /// Like `SecondKeyInside`, after half of the work.
    SecondKeyLater,
    SeveralKeys,
    /// A nested call, with the timeout around it, under a guard that stays.
    Step,
}

/// The earlier calls with the worker's lock names.
#[derive(Clone, Copy, Debug, PartialEq)]
enum History {
    Alike,
    Cold,
    FarQuicker,
    FarSlower,
}

/// What became of a worker after its call had hung.
struct Outcome {
    /// How often its function was cut off before it was served. `None` if it never was.
    cuts: Option<u32>,
    lost_time: Duration,
    oversales: u32,
}

#[tokio::test(start_paused = true)]
async fn worker_with_one_key_is_served_again() {
    sweep(Shape::OneKey).await;
}

#[tokio::test(start_paused = true)]
async fn worker_beside_hang_ups_on_other_keys_is_served_again() {
    sweep(Shape::BesideHangUps).await;
}

#[tokio::test(start_paused = true)]
async fn worker_that_reenters_its_key_is_served_again() {
    sweep(Shape::Reentry).await;
}

#[tokio::test(start_paused = true)]
async fn worker_that_takes_a_second_key_inside_the_first_is_served_again() {
    sweep(Shape::SecondKeyInside).await;
    sweep(Shape::SecondKeyLater).await;
}

#[tokio::test(start_paused = true)]
async fn worker_with_several_keys_is_served_again() {
    sweep(Shape::SeveralKeys).await;
}

#[tokio::test(start_paused = true)]
async fn worker_whose_calls_are_steps_of_one_hold_is_served_again() {
    sweep(Shape::Step).await;
}

async fn sweep(shape: Shape) {
    let (mut starved, mut cuts, mut lost_time) =
        (Vec::<&Worker>::new(), Vec::<u32>::new(), Duration::ZERO);
    let (mut oversales, mut unpromised) = (0, 0);
    let workers = workers(shape);
    for worker in &workers {
        let outcome = worker.recover().await;
        starved.extend(outcome.cuts.is_none().then_some(worker));
        cuts.extend(outcome.cuts);
        lost_time += outcome.lost_time;
        *if worker.is_covered() { &mut oversales } else { &mut unpromised } += outcome.oversales;
    }
    println!(
        "{shape:?}: {} of {} starved; {} cuts, at most {:?} of one worker; {:.1?} lost on average; \
         {oversales} oversales, and {unpromised} of writes that are not covered",
        starved.len(),
        workers.len(),
        cuts.iter().sum::<u32>(),
        cuts.iter().max(),
        lost_time / workers.len() as u32,
    );
    assert!(starved.is_empty(), "{:#?}", &starved[..starved.len().min(3)]);
    assert_eq!(oversales, 0);
}

/// Round times, which fall into step most easily, and then random ones.
fn workers(shape: Shape) -> Vec<Worker> {
    let (mut rng, mut workers) = (Rng::with_seed(7), Vec::new());
    for history in [History::Alike, History::Cold, History::FarQuicker, History::FarSlower] {
        let mut add = |work: u64, percent: u64, pause| {
            let (timeout, work, pause) = (ms(work * percent / 100), ms(work), ms(pause));
            workers.push(Worker { shape, history, work, timeout, pause });
        };
        for work in [50, 200, 400, 500, 800, 1_250, 2_000, 3_000, 5_000] {
            for percent in [200, 250, 400] {
                [0, 100, 300, 1_000].into_iter().for_each(|pause| add(work, percent, pause));
            }
        }
        for _ in 0..50 {
            let work = rng.u64(50..=500) * rng.u64(1..=10);
            add(work, rng.u64(200..=260), rng.u64(..=work / 2));
        }
    }
    workers
}

impl Worker {
    /// Whether its writes are of their name's usual length. Repeated steps get less cover.
    fn is_covered(&self) -> bool {
        matches!(self.history, History::Alike | History::FarSlower)
            && !matches!(self.shape, Shape::Step)
    }

    async fn recover(&self) -> Outcome {
        let shop = Shop::new();
        let write =
            if matches!(self.shape, Shape::SecondKeyLater) { self.work / 2 } else { self.work };
        let earlier = match self.history {
            History::Alike => Some(write),
            History::Cold => None,
            History::FarQuicker => Some(write / 20),
            History::FarSlower => Some(write * 10),
        };
        for time in earlier.into_iter().cycle().take(3) {
            self.call(&shop, sleep(time)).await.unwrap();
        }
        let start = Cell::new(Instant::now());
        let calls = async {
            timeout(self.timeout, self.call(&shop, pending())).await.unwrap_err();
            start.set(Instant::now());
            while shop.writes.get() < MOST_CUTS && start.get().elapsed() < LONGEST {
                sleep(self.pause).await;
                let call = timeout(self.timeout, self.call(&shop, shop.write(write)));
                if let Ok(Ok(())) = call.await {
                    return Some(shop.writes.get() - 1);
                }
            }
            None
        };
        let cuts = match self.shape {
            Shape::BesideHangUps => tokio::select! {
                biased;
                cuts = calls => cuts,
                () = self.hang_up_on_other_keys(&shop) => unreachable!(),
            },
            Shape::Step => shop.stock(ITEM).run(|_| calls).await.unwrap(),
            _ => calls.await,
        };
        Outcome { cuts, lost_time: start.get().elapsed(), oversales: shop.oversales.get() }
    }

    async fn call(&self, shop: &Shop, work: impl Future<Output = ()>) -> Result<(), LockError> {
        let (stock, sku) = (shop.stock(ITEM), ITEM);
        match self.shape {
            Shape::OneKey | Shape::BesideHangUps | Shape::Step => stock.run(|_| work).await,
            Shape::Reentry => stock.run(|_| shop.stock(ITEM).run(|_| work)).await?,
            Shape::SecondKeyInside => {
                stock.run(|_| shop.client.lock(lock_key!("ledger")).run(|_| work)).await?
            }
            Shape::SecondKeyLater => {
                let ledger = shop.client.lock(lock_key!("ledger"));
                stock.run(|_| sleep(self.work / 2).then(|()| ledger.run(|_| work))).await?
            }
            Shape::SeveralKeys => {
                let keys = [lock_key!("stock:<sku>"), lock_key!("ledger"), lock_key!("truck")];
                shop.client.lock_all(keys).run(|_| work).await
            }
        }
    }

    async fn hang_up_on_other_keys(&self, shop: &Shop) {
        for sku in ITEM + 1..=u32::MAX {
            timeout(self.work / 2, shop.stock(sku).run(|_| pending::<()>())).await.unwrap_err();
            sleep(ms(700)).await;
        }
    }
}

/// Each start has about an even chance, so this many cuts in a row are no bad luck.
const MOST_CUTS: u32 = 30;

const LONGEST: Duration = ms(900_000);
