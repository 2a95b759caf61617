#[allow(deprecated)] // Not printed.
// Wrong: the caller has the connection while it waits, and commits after the release.
#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn sell_in(tx: &mut PgConnection, sku_id: i64) -> Result<bool, Error> {
    read_and_write(tx, sku_id).await
}

// Right: the pool goes in, and the transaction ends under the lock.
#[distributed_lock(key = "stock:lock:<sku_id>")]
async fn sell(db: &PgPool, sku_id: i64) -> Result<bool, Error> {
    let mut tx = db.begin().await?;
    let is_sold = read_and_write(&mut tx, sku_id).await?;
    tx.commit().await?;
    Ok(is_sold)
}
