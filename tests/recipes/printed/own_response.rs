use axum::{Json, extract::Path, http::StatusCode, response::Result};
use distlock::{LockClient, distributed_lock, layer::LockLayer};
use serde_json::{Value, json};

fn busy() -> (StatusCode, Json<Value>) {
    (StatusCode::CONFLICT, Json(json!({"error": "System busy, please retry"})))
}

#[distributed_lock(key = "stock:lock:<sku_id>", if_busy = Err(busy().into()))]
async fn buy(Path(sku_id): Path<u64>) -> Result<String> {
    Ok(format!("sold {sku_id}"))
}

fn lock(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "stock:lock:<sku_id>").if_busy(|_| busy())
}
