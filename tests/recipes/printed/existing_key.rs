use distlock::{LockError, LockKey, distributed_lock};

// The old code took this lock with: SET LOCK_<merchant>_<payment> <random value> NX PX 30000
#[distributed_lock(key = LockKey::verbatim(format!("LOCK_{merchant}_{payment}")), max_hold = "30s")]
async fn capture(merchant: &str, payment: u64) -> Result<(), LockError> {
    println!("capturing {payment} for {merchant}");
    Ok(())
}
