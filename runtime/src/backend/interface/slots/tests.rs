//! Callers in front of a store that does one request at a time, in paused time.

use futures_util::future::join_all;
use tokio::time::{sleep_until, timeout};

use super::*;

const WAIT: Duration = ms(1_000);

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

#[derive(Clone)]
struct Store {
    slots: Slots,
    commit: Duration,
    round_trip: Duration,
    busy_until: Arc<Mutex<Instant>>,
}

impl Store {
    fn new(commit: Duration, round_trip: Duration) -> Self {
        let busy_until = Arc::new(Mutex::new(Instant::now()));
        Self { slots: Slots::new(8..=64), commit, round_trip, busy_until }
    }

    fn request(&self, work: Duration) -> tokio::time::Sleep {
        let mut busy_until = self.busy_until.lock();
        *busy_until = Instant::now().max(*busy_until) + work;
        sleep_until(*busy_until + self.round_trip)
    }

    async fn acquire(&self, turn: Turn) {
        let store = self.clone();
        let slot = self.slots.take(turn, move || store.request(Duration::ZERO)).await.unwrap();
        self.request(self.commit).await;
        self.slots.free(slot);
    }

    /// How many of `calls` calls with so many `keys`, one after each `gap`, succeed in time.
    async fn serves(&self, calls: u32, gap: Duration, keys: usize) -> usize {
        let call = async |at| {
            sleep(gap * at).await;
            let all = async {
                self.acquire(Turn::Within(WAIT)).await;
                join_all((1..keys).map(|_| self.acquire(Turn::First))).await;
            };
            timeout(WAIT, all).await
        };
        join_all((0..calls).map(call)).await.iter().flatten().count()
    }
}

#[tokio::test(start_paused = true)]
async fn overloaded_store_serves_at_its_capacity_and_recovers() {
    for (commit, gap, keys) in [(20, 1_u32, 1), (10, 8, 1), (10, 1, 2)] {
        let store = Store::new(ms(commit), ms(4));
        store.acquire(Turn::Unlimited).await;
        let capacity = 6_000 / commit as usize / keys;
        let calm = async {
            sleep(ms(6_000) + WAIT).await;
            store.serves(20, ms(50), keys).await
        };

        let (peak, calm) = tokio::join!(store.serves(6_000 / gap, ms(gap.into()), keys), calm);

        assert!(peak >= capacity * 9 / 10, "{keys} keys: {peak} of {capacity}");
        assert_eq!(calm, 20);
    }
}

#[tokio::test(start_paused = true)]
async fn burst_that_fits_its_wait_is_served_whole_beside_later_calls() {
    let store = Store::new(ms(5), ms(4));

    let served = tokio::join!(store.serves(180, Duration::ZERO, 1), store.serves(300, ms(6), 1));

    assert_eq!(served, (180, 300));
    assert_eq!(store.slots.take_unserved(), None);
}

#[tokio::test(start_paused = true)]
async fn single_try_is_not_passed_over() {
    let store = Store::new(ms(10), ms(4));
    let single_try = async {
        sleep(2 * WAIT).await;
        timeout(WAIT, store.acquire(Turn::Unlimited)).await
    };

    tokio::join!(store.serves(4_000, ms(1), 1), single_try).1.unwrap();
}

#[tokio::test(start_paused = true)]
async fn distant_store_keeps_all_its_slots() {
    let store = Store::new(Duration::ZERO, ms(200));
    store.acquire(Turn::Unlimited).await;

    assert_eq!(store.serves(4 * 64, Duration::ZERO, 1).await, 4 * 64);
}
