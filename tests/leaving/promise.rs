//! The manual's promise for the key of a dropped function, on random histories of its lock name.

use std::future::pending;
use std::time::Duration;

use distlock::lock_key;
use fastrand::Rng;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::shop::{ITEM, PATIENT, Shop, ms};

/// A function that is dropped, and all that may decide how long its key stays.
#[derive(Debug)]
struct Case {
    /// The lengths of the earlier calls, oldest first.
    history: Vec<Duration>,
    lease: Duration,
    max_hold: Option<Duration>,
    wait: Duration,
    /// How long the call waits for another holder.
    waited: Duration,
    /// How long the function runs before it is dropped.
    age: Duration,
}

#[tokio::test(start_paused = true)]
async fn key_stays_for_one_and_a_half_medians_but_never_beyond_its_lease_or_max_hold() {
    let mut broken = Vec::new();
    for seed in 0..300 {
        let case = Case::draw(&mut Rng::with_seed(seed));
        let (stayed, left) = case.play().await;

        let promised = (case.median() * 3 / 2).saturating_sub(case.age).min(LONGEST).min(left);
        // Only a call that has waited gets a random time, of up to its own length.
        let random = if case.waited.is_zero() { Duration::ZERO } else { case.waited + case.age };
        let longest = (LONGEST + random).min(left);
        if stayed + TICK < promised || stayed > longest + TICK {
            broken.push(format!("{stayed:?} instead of {promised:?} to {longest:?}: {case:?}"));
        }
    }
    assert!(broken.is_empty(), "{} of 300, such as {}", broken.len(), broken[0]);
}

#[tokio::test(start_paused = true)]
async fn quick_call_with_many_keys_counts_as_one_call() {
    let shop = Shop::after([ms(5_000); 3]).await;
    let cart = (0..20).map(|sku| lock_key!("stock:<sku>"));
    shop.client.lock_all(cart).run(|_| sleep(ms(1))).await.unwrap();
    timeout(ms(100), shop.sell(ms(5_000))).await.unwrap_err();

    shop.stock(ITEM).wait(PATIENT).run(|_| shop.write(ms(1))).await.unwrap();

    assert_eq!(shop.oversales.get(), 0);
}

impl Case {
    fn draw(rng: &mut Rng) -> Self {
        let usual = rng.choice([20, 200, 2_000, 5_000, 12_000]).unwrap();
        let quick_percent = rng.choice([0, 10, 30, 50]).unwrap();
        let history = (0..rng.u32(1..=40)).map(|_| match rng.u32(..100) {
            percent if percent < quick_percent => ms(1),
            95.. => ms(usual * 5),
            _ => ms(rng.u64(usual / 2..usual * 3 / 2)),
        });
        let history = history.collect();
        let age = ms(rng.u64(1..usual));
        let max_hold = (rng.u8(..4) == 0).then(|| age * 21 / 20 + ms(rng.u64(200..5_000)));
        let lease = ms(rng.choice([1_000, 10_000, 10_000, 60_000]).unwrap());
        let lease = max_hold.map_or(lease, |max_hold| lease.min(max_hold));
        let wait = rng.choice([0, 500, 3_000, 30_000]).unwrap();
        let waited = if rng.bool() { ms(rng.u64(..=wait * 9 / 10)) } else { Duration::ZERO };
        Self { history, lease, max_hold, wait: ms(wait), waited, age }
    }

    /// The median of the last 15 calls. Of two in the middle, it is the shorter one.
    fn median(&self) -> Duration {
        let mut last = Vec::from_iter(self.history.iter().rev().take(15));
        last.sort();
        *last[(last.len() - 1) / 2]
    }

    /// Returns how long the key stays after the drop, and what was left of its lease or `max_hold` then.
    async fn play(&self) -> (Duration, Duration) {
        let shop = Shop::after(self.history.iter().copied()).await;
        if !self.waited.is_zero() {
            // It has another name, so it is no part of the history.
            let audit = shop.stock(ITEM).name("audit").acquire().await.unwrap();
            let end = sleep(self.waited);
            tokio::spawn(async move {
                end.await;
                audit.release().await.unwrap();
            });
        }
        let mut request = shop.stock(ITEM).lease(self.lease).wait(self.wait);
        if let Some(max_hold) = self.max_hold {
            request = request.max_hold(max_hold);
        }
        let (hang_up, hangs_up) = oneshot::channel();
        let call = request.run(async |held| {
            sleep(self.age).await;
            hang_up.send(held).unwrap();
            pending::<()>().await;
        });
        let mut call = Box::pin(call);
        let left = tokio::select! {
            held = hangs_up => held.unwrap().remaining(),
            ended = &mut call => panic!("{ended:?}: {self:?}"),
        };

        drop(call);

        let dropped_at = Instant::now();
        let next = shop.stock(ITEM).wait(PATIENT).run(async |_| dropped_at.elapsed());
        (next.await.unwrap(), left)
    }
}

const LONGEST: Duration = ms(10_000);

/// Timers round up to whole milliseconds.
const TICK: Duration = ms(3);
