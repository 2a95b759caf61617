use distlock::{LockError, LockKey, distributed_lock};

// The old code tried once: SET LOCK_<merchant>_<payment> <random value> NX PX 30000
#[distributed_lock(
    key = LockKey::verbatim(format!("LOCK_{merchant}_{payment}")),
    name = "capture",
    wait = "0s",
    max_hold = "30s",
    on_lost = "signal" // Do not cancel a payment when its lock ends. A route also needs `FinishLayer`.
)]
async fn capture(merchant: &str, payment: u64) -> Result<(), LockError> {
    tokio::task::yield_now().await; // Your call to the provider goes here.
    println!("captured {payment} for {merchant}");
    Ok(())
}
