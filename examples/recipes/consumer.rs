use std::panic::AssertUnwindSafe;
use std::{collections::HashMap, error::Error, future::Future, time::Duration};

use distlock::{LockClient, lock_key, tasks::Closing};
use futures_util::{FutureExt, future::join_all};
use redis::{RedisResult, Value, aio::MultiplexedConnection, cmd, from_redis_value};

pub type Fields = HashMap<String, String>;
pub type Outcome = Result<(), Box<dyn Error + Send + Sync>>;
type Messages = Vec<(String, Value)>;

pub async fn consume<W: Future<Output = Outcome>>(
    locks: &LockClient,
    mut redis: MultiplexedConnection,
    redeliver_after: Duration,
    work: impl Fn(String, Fields) -> W,
    closing: Closing,
) -> RedisResult<()> {
    // With the default of 500 ms, a short pause of Redis would end every instance.
    redis.set_response_timeout(Duration::from_secs(30));

    // Create the group at every start, because Redis may have lost its data.
    let mut create = cmd("XGROUP");
    create.arg(&["CREATE", "events", "workers", "0", "MKSTREAM"]);
    match create.exec_async(&mut redis).await {
        // If the group exists, the answer is BUSYGROUP, or OOM from a Redis that is full.
        Err(error) if matches!(error.code(), Some("BUSYGROUP" | "OOM")) => {}
        created => created?,
    }

    let handle = async |id: String, fields: Value| -> Outcome {
        let fields: Fields = from_redis_value(fields)?;
        let account = fields.get("account").ok_or("the message has no account")?;
        locks.lock(lock_key!("account:lock:<account>")).run(|_| work(id, fields)).await?
    };
    let mut cursor = "0".to_owned();
    while closing.clone().now_or_never().is_none() {
        // Take over messages that nobody has acknowledged in time, and add new ones.
        let mut claim = cmd("XAUTOCLAIM");
        claim.arg(&["events", "workers", "worker"]).arg(redeliver_after.as_millis());
        claim.arg(&[&cursor, "COUNT", "10"]);
        let (next, mut batch, _): (String, Messages, Value) = claim.query_async(&mut redis).await?;
        cursor = next;
        let mut read = cmd("XREADGROUP");
        read.arg(&["GROUP", "workers", "worker", "COUNT", "10", "STREAMS", "events", ">"]);
        let streams: Vec<(String, Messages)> = read.query_async(&mut redis).await?;
        batch.extend(streams.into_iter().flat_map(|(_, messages)| messages));
        if batch.is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        let calls = batch.into_iter().map(async |(id, fields)| {
            let outcome = AssertUnwindSafe(handle(id.clone(), fields)).catch_unwind().await;
            if let Err(error) = outcome.unwrap_or_else(|_| Err("the work panicked".into())) {
                tracing::warn!(id, %error, "the message will be delivered again");
                return Ok(());
            }
            cmd("XACK").arg(&["events", "workers", &id]).exec_async(&mut redis.clone()).await
        });
        join_all(calls).await.into_iter().collect::<RedisResult<()>>()?;
    }
    Ok(())
}
