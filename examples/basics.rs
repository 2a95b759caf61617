//! The attribute in four steps. It needs no server: `cargo run --example basics` prints
//!
//! ```text
//! separate keys: sold 7, sold 8
//! nested call: sold 7, gift-wrapped
//! watchdog: sold 7 after 4 s, on a lease of 3 s
//! fallback: sold 7, not sold (Timeout)
//! ```

use std::time::Duration;

use distlock::{LockClient, LockError, distributed_lock};
use tokio::join;
use tokio::time::sleep;

/// Runs for one caller at a time per SKU. `fallback_with` turns any lock error into a return value.
#[distributed_lock(
    key = "stock:lock:<sku_id>",
    wait = "100ms",
    lease = "3s",
    fallback_with = |error| format!("not sold ({:?})", error.kind())
)]
async fn sell(sku_id: u64, work: Duration) -> String {
    sleep(work).await; // Read the stock, decide, and write it.
    format!("sold {sku_id}")
}

/// Takes the same key as `sell`. Without a fallback, a lock error is returned as `Err`.
#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn sell_as_gift(sku_id: u64) -> Result<String, LockError> {
    let sale = sell(sku_id, Duration::ZERO).await;
    Ok(format!("{sale}, gift-wrapped"))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), LockError> {
    // To lock across processes, use `LockClient::connect("redis://127.0.0.1/").await?`.
    LockClient::in_memory().install_default()?;
    let work = Duration::from_secs(2);

    // Each SKU has its own key, so neither call waits for the other.
    let (first, second) = join!(sell(7, work), sell(8, work));
    println!("separate keys: {first}, {second}");

    // Locks are reentrant: `sell` enters the lock that its caller holds.
    println!("nested call: {}", sell_as_gift(7).await?);

    // The watchdog renews the lease, so the work may outlast it.
    let sale = sell(7, Duration::from_secs(4)).await;
    println!("watchdog: {sale} after 4 s, on a lease of 3 s");

    // Both calls want one key. The second gives up after its `wait`, and its function never runs.
    let (first, second) = join!(sell(7, work), sell(7, work));
    println!("fallback: {first}, {second}");
    Ok(())
}
