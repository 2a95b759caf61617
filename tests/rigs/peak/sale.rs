//! The course of one row: the capacity is measured, and then buyers arrive at a fixed rate.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::shop::{PATIENT, Shop};

pub(crate) struct Outcome {
    /// Sales a second, to a few buyers who follow each other.
    pub(crate) capacity: f64,
    /// Sales a second that are completed in time at the peak.
    pub(crate) at_peak: f64,
    /// How often the locked function ran for a buyer who got no success.
    pub(crate) wasted: usize,
    /// From the end of the peak until every new buyer is served. `None` if that never came.
    pub(crate) recovery: Option<Duration>,
}

struct Buyer {
    came_at: Instant,
    served_at: Option<Instant>,
}

/// Without a `peak_rate`, buyers arrive at 20 times the capacity.
pub(crate) async fn run(shop: &Arc<Shop>, wait: Duration, peak_rate: Option<f64>) -> Outcome {
    let capacity = capacity(shop).await;
    shop.take_bodies();

    let mut buyers = JoinSet::new();
    let peak_rate = peak_rate.unwrap_or(capacity * 20.0);
    arrive(shop, capacity / 2.0, wait, wait, &mut buyers).await;
    let peak = arrive(shop, peak_rate, 5 * wait, wait, &mut buyers).await;
    let calm = arrive(shop, capacity / 2.0, 3 * wait, wait, &mut buyers).await;
    let buyers = buyers.join_all().await;

    let served = || buyers.iter().filter_map(|buyer| buyer.served_at);
    let unserved = buyers.iter().filter(|buyer| buyer.served_at.is_none());
    let last_failure = unserved.map(|buyer| buyer.came_at).fold(peak.end, Instant::max);
    Outcome {
        capacity,
        // The queue takes one `wait` to fill, and until then every buyer at its front has time.
        at_peak: rate(served(), &(peak.start + wait..peak.end)),
        wasted: shop.take_bodies() - served().count(),
        recovery: (last_failure < calm.end - wait / 2).then(|| last_failure - peak.end),
    }
}

async fn capacity(shop: &Arc<Shop>) -> f64 {
    let start = Instant::now() + Duration::from_millis(500);
    let end = start + Duration::from_secs(2);
    let buy_repeatedly = |shop: Arc<Shop>| async move {
        let mut sales = Vec::new();
        while Instant::now() < end {
            assert!(Arc::clone(&shop).buy(PATIENT).await, "a buyer fails without overload");
            sales.push(Instant::now());
        }
        sales
    };
    let buyers: JoinSet<_> = (0..CALM_BUYERS).map(|_| buy_repeatedly(Arc::clone(shop))).collect();
    rate(buyers.join_all().await.into_iter().flatten(), &(start..end))
}

/// Lets buyers arrive at this `rate`, whatever becomes of earlier ones. Returns the period.
async fn arrive(
    shop: &Arc<Shop>,
    rate: f64,
    length: Duration,
    wait: Duration,
    buyers: &mut JoinSet<Buyer>,
) -> Range<Instant> {
    let (start, gap) = (Instant::now(), Duration::from_secs_f64(1.0 / rate));
    for came_at in (0..).map(|buyer| start + gap * buyer).take_while(|at| *at < start + length) {
        sleep_until(came_at).await;
        let buying = Arc::clone(shop).buy(wait);
        buyers.spawn(async move { Buyer { came_at, served_at: buying.await.then(Instant::now) } });
    }
    start..start + length
}

fn rate(sales: impl Iterator<Item = Instant>, period: &Range<Instant>) -> f64 {
    sales.filter(|at| period.contains(at)).count() as f64
        / (period.end - period.start).as_secs_f64()
}

const CALM_BUYERS: usize = 16;
