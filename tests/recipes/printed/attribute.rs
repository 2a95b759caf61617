use distlock::{LockError, distributed_lock};

#[distributed_lock(key = "stock:lock:<sku_id>", wait = "3s", lease = "10s")]
async fn deduct(sku_id: u64) -> Result<String, LockError> {
    Ok(format!("sold one of {sku_id}")) // Read, decide, write: one caller at a time for this SKU.
}
