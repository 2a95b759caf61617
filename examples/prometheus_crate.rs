//! Feeds the crate `prometheus` from `stats()`, for services that do not use the crate `metrics`.
//!
//! ```sh
//! cargo run --features prometheus --example prometheus_crate
//! ```
//!
//! It needs no server, and prints one scrape. Some of its lines:
//!
//! ```text
//! distlock_acquired_total{lock="stock:<sku_id>"} 3
//! distlock_failed_total{lock="stock:<sku_id>"} 1
//! distlock_hold_seconds_total{lock="stock:<sku_id>"} 0.103
//! distlock_lost_total{lock="stock:<sku_id>"} 0
//! distlock_failed_releases_total 0
//! ```

use std::error::Error;
use std::time::Duration;

use distlock::inspect::LockStats;
use distlock::{LockClient, lock_key};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, IntCounter, Opts, TextEncoder};
use tokio::time::sleep;

/// The metrics of `locks` as they are now. `stats()` does not contact the store.
fn lock_metrics(locks: &LockClient) -> prometheus::Result<Vec<MetricFamily>> {
    let stats = locks.stats();
    let registry = prometheus::Registry::new();
    let register = |metric: Box<dyn Collector>| registry.register(metric);
    let counter = |name: &str, help: &str, value: fn(&LockStats) -> f64| {
        let counter = CounterVec::new(Opts::new(name, help), &["lock"])?;
        for lock in &stats.locks {
            counter.with_label_values(&[&lock.name]).inc_by(value(lock));
        }
        register(Box::new(counter))
    };
    counter("distlock_acquired_total", "Calls that got their lock", |it| it.acquired as f64)?;
    counter("distlock_failed_total", "Calls that did not", |it| it.failed as f64)?;
    counter("distlock_lost_total", "Locks that ended before their work", |it| it.lost as f64)?;
    counter("distlock_wait_seconds_total", "Time waited", |it| it.total_wait.as_secs_f64())?;
    counter("distlock_hold_seconds_total", "Time held", |it| it.total_hold.as_secs_f64())?;
    counter("distlock_renewed_total", "Confirmed renewals", |it| it.renewed as f64)?;

    let failed_releases = IntCounter::new("distlock_failed_releases_total", "Failed releases")?;
    failed_releases.inc_by(stats.failed_releases);
    register(Box::new(failed_releases))?;

    let help = "For how long timeouts on one key have named the same holder";
    let timing_out = GaugeVec::new(Opts::new("distlock_timing_out_seconds", help), &["lock"])?;
    for lock in &stats.locks {
        let seconds = lock.timing_out_for.unwrap_or_default().as_secs_f64();
        timing_out.with_label_values(&[&lock.name]).set(seconds);
    }
    register(Box::new(timing_out))?;
    Ok(registry.gather())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let locks = LockClient::in_memory();
    let sku_id = 7;
    let stock = || locks.lock(lock_key!("stock:<sku_id>"));
    let sale = || stock().run(|_| sleep(Duration::from_millis(50)));
    tokio::try_join!(sale(), sale())?;
    let guard = stock().acquire().await?;
    assert!(stock().try_acquire().await?.is_none());
    guard.release().await?;

    // The answer to `GET /metrics`: the service's own metrics, and those of its locks.
    let mut metrics = prometheus::gather();
    metrics.extend(lock_metrics(&locks)?);
    print!("{}", TextEncoder::new().encode_to_string(&metrics)?);
    Ok(())
}
