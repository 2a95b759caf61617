//! The lock metrics that Prometheus scrapes from a service. This folder also has alert rules
//! (`alerts.yml`), their tests (`alerts_test.yml`) and a Grafana dashboard (`dashboard.json`).
//! Set the "Scrape interval" of Grafana's data source to that of Prometheus: if it is far shorter,
//! most panels stay empty.
//!
//! ```sh
//! cargo run --features metrics --example monitoring
//! ```
//!
//! It needs no server, takes three seconds, and prints one scrape. Some of its lines:
//!
//! ```text
//! distlock_acquires_total{lock="stock:<sku_id>",outcome="acquired"} 59
//! distlock_acquires_total{lock="stock:<sku_id>",outcome="unlocked"} 0
//! distlock_waiting{lock="stock:<sku_id>"} 2
//! distlock_oldest_hold_seconds{lock="jobs:nightly"} 2.003
//! distlock_hold_seconds_bucket{lock="stock:<sku_id>",le="0.1"} 59
//! ```

use std::error::Error;
use std::time::Duration;

use distlock::{LockClient, LockKey, lock_key};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Before the client is made, so that each metric comes with its description.
    let seconds = [0.001, 0.005, 0.025, 0.1, 0.5, 1.0, 3.0, 10.0, 60.0, 600.0, 3600.0, 21600.0];
    let exporter = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Prefix("distlock_".to_owned()), &seconds)?
        .install_recorder()?;
    // Without upkeep, the exporter keeps every sample until the next scrape.
    let upkeep = exporter.clone();
    tokio::spawn(async move {
        loop {
            upkeep.run_upkeep();
            sleep(Duration::from_secs(5)).await;
        }
    });
    let locks = LockClient::in_memory();

    for _ in 0..3 {
        let locks = locks.clone();
        tokio::spawn(async move {
            let sku_id = 7;
            loop {
                let sale = locks.lock(lock_key!("stock:<sku_id>"));
                sale.run(|_| sleep(Duration::from_millis(50))).await.expect("a lock within 3 s");
            }
        });
    }
    let nightly = locks.lock(LockKey::literal("jobs:nightly")).acquire().await?;
    sleep(Duration::from_secs(3)).await;

    // The answer to `GET /metrics`.
    print!("{}", exporter.render());
    nightly.release().await?;
    Ok(())
}
