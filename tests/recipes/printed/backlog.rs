use distlock::{LockError, distributed_lock};

/// Returns at most once in 100 ms, across all instances.
#[distributed_lock(key = "mail:rate", min_hold = "100ms", wait = "1m")]
async fn wait_for_turn() -> Result<(), LockError> {
    Ok(())
}

async fn send_mail(address: &str) -> Result<(), LockError> {
    wait_for_turn().await?;
    println!("sending to {address}"); // Outside the lock, so a slow call delays nobody.
    Ok(())
}
