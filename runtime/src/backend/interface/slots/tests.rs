//! Callers in front of a store that does one request at a time, in paused time.

use futures_util::future::join_all;
use testkit::woken_within;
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
        Self { slots: Slots::new(MYSQL_SLOTS), commit, round_trip, busy_until }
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
            if !gap.is_zero() {
                sleep(gap * at).await;
            }
            let all = async {
                self.acquire(Turn::Within(WAIT)).await;
                join_all((1..keys).map(|_| self.acquire(Turn::First))).await;
            };
            woken_within(WAIT, all).await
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
async fn caller_with_a_short_wait_makes_no_patient_caller_be_skipped() {
    let store = Store::new(ms(5), ms(4));
    let impatient = timeout(ms(100), store.acquire(Turn::Within(ms(100))));
    let burst = async {
        tokio::join!(biased; store.serves(90, Duration::ZERO, 1), impatient, store.serves(90, Duration::ZERO, 1))
    };

    let ((before, impatient, after), steady) =
        tokio::join!(biased; burst, store.serves(300, ms(6), 1));

    assert!(impatient.is_err());
    assert_eq!((before, after, steady), (90, 90, 300));
}

#[tokio::test(start_paused = true)]
async fn further_keys_go_first_in_their_order_of_arrival() {
    let store = Store { slots: Slots::new(1), ..Store::new(ms(5), ms(4)) };
    store.slots.try_take().unwrap();
    let served = Mutex::new(Vec::new());
    let acquire = async |(name, turn)| {
        store.acquire(turn).await;
        served.lock().push(name);
    };

    join_all([("new", Turn::Unlimited), ("a", Turn::First), ("b", Turn::First)].map(acquire)).await;

    assert_eq!(*served.lock(), ["a", "b", "new"]);
}

#[tokio::test(start_paused = true)]
async fn try_lock_is_not_skipped() {
    let store = Store::new(ms(10), ms(4));
    let try_lock = async {
        sleep(2 * WAIT).await;
        woken_within(WAIT, store.acquire(Turn::Unlimited)).await
    };

    tokio::join!(store.serves(4_000, ms(1), 1), try_lock).1.unwrap();
}

#[tokio::test(start_paused = true)]
async fn distant_store_keeps_all_its_slots() {
    let store = Store::new(Duration::ZERO, ms(200));
    store.acquire(Turn::Unlimited).await;

    let calls = 4 * MYSQL_SLOTS;
    assert_eq!(store.serves(calls, Duration::ZERO, 1).await, calls as usize);
}

#[tokio::test(start_paused = true)]
async fn lower_limit_makes_callers_wait_and_higher_limit_serves_them() {
    let slots = Slots::new(2);
    let [first, _second] = [(); 2].map(|()| slots.try_take().unwrap());

    slots.set_limit(1);
    slots.free(first);
    let mut third = Box::pin(slots.take(Turn::Unlimited, std::future::pending::<()>));
    assert!(timeout(WAIT, &mut third).await.is_err());

    slots.set_limit(2);
    assert!(slots.try_take().is_none(), "a newcomer overtook the caller that waits");
    assert!(woken_within(WAIT, third).await.unwrap().is_some());
}
