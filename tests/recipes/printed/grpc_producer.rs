#[distributed_lock(key = "feed:lock:<sku_id>")]
async fn feed(sku_id: u64, mut changes: mpsc::Receiver<Item>, db: Db) -> Result<ReceiverStream<Result<Item>>> {
    let (replies, stream) = mpsc::channel(16);
    let errors = replies.clone();
    let producer = LockScope::current().instrument(async move {
        loop {
            let change = tokio::select! {
                biased;
                () = replies.closed() => None, // The gRPC client has left.
                change = changes.recv() => change,
            };
            let Some(item) = change else { return Ok(()) };
            db.write(item).await?; // Outside the `select!`, so that a disconnect cannot cancel it.
            _ = replies.send(Ok(item)).await;
        }
    });
    tokio::spawn(async move {
        if let Err(status) = producer.await.unwrap_or_else(|lost| Err(lost.into())) {
            _ = errors.send(Err(status)).await;
        }
    });
    Ok(stream.into())
}
