use distlock::distributed_lock;
use redis::{AsyncCommands, cmd};

use super::service::Error;

#[distributed_lock(key = "stock:lock:<sku_id>", max_waiters = 100)]
pub async fn sell(db: &mut impl AsyncCommands, sku_id: i64, order_id: &str) -> Result<bool, Error> {
    let keys = [format!("stock:{{{sku_id}}}"), format!("order:{{{sku_id}}}:{order_id}")];
    let items = match db.mget::<_, (Option<i64>, Option<i64>)>(&keys).await? {
        (_, Some(_)) => return Ok(true), // A retry, within a day, of an order that was sold.
        (Some(items @ 1..), _) => items,
        _ => return Ok(false),
    };
    let script = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
        if not redis.call('SET', KEYS[2], 1, 'NX', 'EX', 86400) then return 0 end
        redis.call('SET', KEYS[1], ARGV[2]) return 1";
    let mut write = cmd("EVAL");
    write.arg(script).arg(2).arg(&keys).arg(items).arg(items - 1);
    if write.query_async(db).await? { Ok(true) } else { Err(Error::Refused(sku_id)) }
}
