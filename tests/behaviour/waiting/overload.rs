//! A lock with far more callers than it can serve keeps its pace, and turns nobody away early.
//!
//! Time is paused, so each count is the same on every machine.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use distlock::layer::{Deadline, FinishLayer, LockLayer};
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockErrorKind, LockKey, LockRequest};
use futures_util::future::try_join_all;
use http::Request;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt;

use super::latency::set_round_trip;

#[tokio::test(start_paused = true)]
async fn calls_with_one_key_keep_their_throughput() {
    expect_calm_pace(|locks, _| buy(locks.lock(hot()))).await;
}

#[tokio::test(start_paused = true)]
async fn callers_with_tokens_keep_the_pace() {
    expect_calm_pace(|locks, _| buy(locks.lock(hot()).fencing())).await;
}

#[tokio::test(start_paused = true)]
async fn calls_with_a_hot_and_an_uncontended_key_keep_their_throughput() {
    // The free key sorts before the hot one, and then after it.
    for prefix in ["a", "z"] {
        let free = |buyer| LockKey::literal(format!("{prefix}:{buyer}"));
        expect_calm_pace(|locks, buyer| buy(locks.lock_all([hot(), free(buyer)]))).await;
        expect_calm_pace(|locks, buyer| buy(locks.lock_all([hot(), free(buyer)]).fencing())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_with_two_hot_keys_keep_their_throughput() {
    expect_calm_pace(|locks, _| buy(locks.lock_all([hot(), LockKey::literal("too")]))).await;
}

#[tokio::test(start_paused = true)]
async fn requests_with_a_deadline_keep_the_pace() {
    expect_calm_pace(|locks, _| request(route(locks).wait(3 * WAIT), WAIT, BODY)).await;
    expect_calm_pace(|locks, _| request(route(locks).max_holders(2), WAIT, BODY)).await;
}

#[tokio::test(start_paused = true)]
async fn requests_with_a_deadline_just_above_wait_keep_the_pace() {
    expect_calm_pace(|locks, _| request(route(locks), WAIT + 2 * BODY, 3 * BODY)).await;
}

/// Each instance has seen fewer than ten holds when its first waiter runs out of time.
#[tokio::test(start_paused = true)]
async fn first_requests_with_long_handlers_keep_the_pace() {
    let instances = instances();

    let served = arrive(&instances, 4_000, GAP, |it, _| request(route(it), WAIT, WAIT / 5)).await;

    let count = served.iter().flatten().count();
    // Those who came before any hold had ended cannot know how long one takes.
    assert!(count >= 18, "{count} of a possible 24");
}

#[tokio::test(start_paused = true)]
async fn callers_are_served_in_order_and_the_others_are_busy_at_their_own_time() {
    let [locks, _] = instances();
    let call = |locks: &LockClient, _| sell(locks.lock(hot()).fencing());

    let outcomes = arrive(&[locks], 3_000, GAP, call).await;

    assert!(outcomes.iter().flatten().is_sorted());
    // While the queue first fills, one may still get the lock too late for its token.
    for error in outcomes[100..].iter().filter_map(|outcome| outcome.as_ref().err()) {
        assert!(error.is_busy() && error.waited() == Some(WAIT), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn caller_without_fencing_is_never_skipped() {
    let as_cart: fn(&LockClient) -> _ = |locks| locks.lock_all([hot()]);
    for plain in [as_cart, |locks| locks.lock(hot())] {
        let ([locks, _], start) = (instances(), Instant::now());
        let is_plain = |buyer| buyer % 7 == 0;
        let call = |locks: &LockClient, buyer| {
            sell(if is_plain(buyer) { plain(locks) } else { locks.lock(hot()).fencing() })
        };

        let outcomes = arrive(&[locks], 2_000, GAP, call).await;

        for buyer in (0..2_000).filter(|it| is_plain(*it) && outcomes[*it as usize].is_err()) {
            let next_sale = outcomes[buyer as usize..].iter().flatten().next();
            assert!(next_sale.is_none_or(|at| *at >= start + GAP * buyer + WAIT), "{buyer}");
        }
    }
}

/// The last callers of the burst are short of time, and later ones have plenty.
#[tokio::test(start_paused = true)]
async fn burst_that_just_fits_is_served_whole_also_after_an_overload() {
    let ([locks, _], start) = (instances(), Instant::now());
    let instance = &[locks];
    let call = |locks: &LockClient, wait| sell(locks.lock(hot()).fencing().wait(wait));
    let sales = arrive(instance, 30, Duration::ZERO, |locks, _| call(locks, 9 * WAIT)).await;
    let needed = *sales[29].as_ref().unwrap() - start + GAP;
    arrive(instance, 2_000, GAP, |locks, _| call(locks, WAIT)).await;
    sleep(WAIT).await;

    let wait = |buyer| match buyer {
        ..30 => needed,
        // One that runs out of time further back does not put the key behind.
        39 => BODY,
        _ => 9 * WAIT,
    };
    let sales = arrive(instance, 40, Duration::ZERO, |locks, it| call(locks, wait(it))).await;

    assert!(sales[..39].iter().all(Result::is_ok), "{sales:?}");
}

#[tokio::test(start_paused = true)]
async fn burst_that_just_fits_is_served_whole_behind_a_caller_that_timed_out() {
    let [locks, _] = instances();
    let instance = &[locks];
    let burst = async |wait| {
        let wait = |buyer| if buyer == 1 { BODY / 2 } else { wait };
        let call = |locks: &LockClient, buyer| sell(locks.lock(hot()).fencing().wait(wait(buyer)));
        arrive(instance, 30, Duration::ZERO, call).await
    };
    let start = Instant::now();
    let needed = *burst(9 * WAIT).await[29].as_ref().unwrap() - start + GAP;
    sleep(WAIT).await;

    let sales = burst(needed).await;

    assert_eq!(sales.iter().flatten().count(), 29, "{sales:?}");
}

/// Compares the sales of two seconds at the peak with the pace of a short queue.
async fn expect_calm_pace<F>(buy: impl Fn(&LockClient, u32) -> F)
where
    F: Future<Output = Option<Instant>> + Send + 'static,
{
    let (instances, start) = (instances(), Instant::now());
    let calm = arrive(&instances, 12, GAP, &buy).await;
    assert!(calm.iter().all(Option::is_some));
    let (sale_takes, start) = (start.elapsed() / 12, Instant::now());

    let peak = arrive(&instances, 3_000, GAP, &buy).await;

    let period = start + WAIT..start + 3 * WAIT;
    let sales = peak.iter().flatten().filter(|at| period.contains(at)).count() as u32;
    assert!(sale_takes * sales >= 2 * WAIT * 85 / 100, "{sales} sales of {sale_takes:?} each");
}

/// The outcomes of `count` buyers, who arrive one `gap` apart at the instances in turn.
async fn arrive<F: Future<Output: Send> + Send + 'static>(
    instances: &[LockClient],
    count: u32,
    gap: Duration,
    buy: impl Fn(&LockClient, u32) -> F,
) -> Vec<F::Output> {
    let mut buyers = Vec::new();
    for (buyer, locks) in (0..count).zip(instances.iter().cycle()) {
        buyers.push(tokio::spawn(buy(locks, buyer)));
        sleep(gap).await;
    }
    try_join_all(buyers).await.unwrap()
}

fn instances() -> [LockClient; 2] {
    set_round_trip(Duration::from_millis(4));
    let store = MemoryStore::new();
    [(); 2].map(|()| LockClient::builder().memory_store(store.clone()).wait(WAIT).build().unwrap())
}

/// When the body began.
async fn sell(request: LockRequest) -> Result<Instant, LockError> {
    let body = |_| async {
        let begun_at = Instant::now();
        sleep(BODY).await;
        begun_at
    };
    let outcome = request.run(body).await;
    outcome.inspect_err(|error| {
        let is_overload = matches!(error.kind(), LockErrorKind::QueueFull | LockErrorKind::Timeout);
        assert!(is_overload, "{error}");
    })
}

async fn buy(request: LockRequest) -> Option<Instant> {
    sell(request).await.ok()
}

/// When the success arrived, if it did before the `deadline`.
async fn request(lock: LockLayer, deadline: Duration, handler: Duration) -> Option<Instant> {
    let app = Router::new().route("/", get(move || sleep(handler)).route_layer(lock));
    let request = Request::get("/").extension(Deadline::after(deadline)).body(Body::empty());
    let response = timeout(deadline, app.layer(FinishLayer::new()).oneshot(request.unwrap())).await;
    response.ok()?.unwrap().status().is_success().then(Instant::now)
}

fn route(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "hot")
}

fn hot() -> LockKey {
    LockKey::literal("hot")
}

const WAIT: Duration = Duration::from_secs(1);
const BODY: Duration = Duration::from_millis(20);

/// Between two buyers at the peak.
const GAP: Duration = Duration::from_millis(1);
