//! A call skips its work while another does it. Every other failure is still an error.
//!
//! ```sh
//! cargo run --example skip_if_busy
//! ```
//!
//! The output:
//!
//! ```text
//! two calls for acme: sent, skipped
//! without a name: InvalidKey
//! while the store is down: Backend
//! ```

use std::time::Duration;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, distributed_lock};

// `fallback` would also return "skipped" for the two errors below, on every instance.
#[distributed_lock(key = "mail:<org>", wait = "0s", if_busy = Ok("skipped"))]
async fn mail(org: &str) -> Result<&'static str, LockError> {
    tokio::time::sleep(Duration::from_secs(1)).await; // Your work goes here.
    Ok("sent")
}

#[tokio::main]
async fn main() -> Result<(), LockError> {
    let store = MemoryStore::new();
    LockClient::builder().memory_store(store.clone()).build()?.install_default()?;

    let (first, second) = tokio::try_join!(mail("acme"), mail("acme"))?;
    println!("two calls for acme: {first}, {second}");

    if let Err(error) = mail("").await {
        println!("without a name: {:?}", error.kind());
    }
    store.go_down();
    if let Err(error) = mail("acme").await {
        println!("while the store is down: {:?}", error.kind());
    }
    Ok(())
}
