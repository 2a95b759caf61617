#[allow(deprecated)] // Not printed.
// Wrong: the caller has the connection while it waits, and commits after the release.
#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn sell_in(tx: &mut PgConnection, sku_id: i64) -> Result<bool, Error> {
    read_and_write(tx, sku_id).await
}

// Right: the pool goes in, and neither a lost lock nor a disconnect cancels the function.
#[distributed_lock(key = "stock:lock:<sku_id>", on_lost = "signal")]
async fn sell(db: &PgPool, sku_id: i64) -> Result<bool, Error> {
    let mut tx = db.begin().await?;
    let is_sold = read_and_write(&mut tx, sku_id).await?;
    tx.commit().await?;
    Ok(is_sold)
}

fn app(db: PgPool) -> Router {
    let buy = async |State(db), Path(sku_id)| sell(&db, sku_id).await.map(Json);
    Router::new().route("/skus/{sku_id}/buy", post(buy)).layer(FinishLayer::new()).with_state(db)
}
