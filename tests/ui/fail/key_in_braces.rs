use distlock::{LockError, distributed_lock, lock_key, lock_template};

#[distributed_lock(key = "stock:lock:{sku_id}")]
async fn format_style(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(key = "stock:lock:#{sku_id}")]
async fn spring_style(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(key = "stock:lock:{}")]
async fn empty_braces(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(key = "stock:lock:{order.id}")]
async fn field_in_braces(order: Order) -> Result<u64, LockError> {
    Ok(order.id)
}

#[distributed_lock(key = "stock:lock:$sku_id")]
async fn shell_style(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(key = "/skus/:sku_id/deduct")]
async fn route_style(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

fn keys_of_variables(sku_id: u64) {
    let _ = lock_key!("stock:lock:{}");
    let _ = lock_key!("stock:lock:{sku_id:?}");
}

lock_template!(STOCK = "stock:lock:{}");

struct Order {
    id: u64,
}

// Hash tags.
#[distributed_lock(key = "{eu.shop}:stock:{tag}:<sku_id>")]
async fn fine(sku_id: u64) -> Result<u64, LockError> {
    Ok(sku_id)
}

#[distributed_lock(key = "hotel:#hotelCode")]
async fn java_style(hotel_code: u64) -> Result<u64, LockError> {
    Ok(hotel_code)
}

// Keeps a key that is deployed.
#[distributed_lock(key = lock_key!("hotel:#hotelCode"))]
async fn deployed(hotel_code: u64) -> Result<u64, LockError> {
    Ok(hotel_code)
}

fn main() {}
