use distlock::{LockClient, LockError, distributed_lock};

#[distributed_lock(key = "stock:lock:<sku_id>", wait = "3s", lease = "10s")]
async fn deduct(sku_id: u64) -> Result<String, LockError> {
    Ok(format!("sold one of {sku_id}")) // Read, decide, write: one caller at a time for this SKU.
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::var("REDIS_URL").unwrap_or_else(|_| "redis://127.0.0.1/".to_owned());
    let locks = LockClient::connect(&url).await?;
    locks.install_default()?; // The attribute uses this client.
    println!("{}", deduct(7).await?);
    Ok(())
}
