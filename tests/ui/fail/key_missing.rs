use distlock::{LockError, distributed_lock};

#[distributed_lock(wait = "3s")]
async fn without_key(item: u64, amount: u8) -> Result<u64, LockError> {
    Ok(item + u64::from(amount))
}

#[distributed_lock]
async fn without_anything() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
