//! Reads the replies to what people and tools ask of locks.

use std::str::from_utf8;
use std::sync::Arc;

use redis::Value;

use super::reply::{foreign, remaining, text, unexpected};
use crate::backend::{Holder, Occupancy, Replaced, StoreResult};

/// Who holds a lock and who waits for it.
pub(crate) fn occupancy(reply: Value, address: &str) -> StoreResult<Occupancy> {
    match reply {
        Value::Int(3) => Err(foreign(address)),
        reply => read(&reply, address, |reply| {
            let [Value::Array(holders), Value::Array(waiting), Value::Int(total)] = parts(reply)?
            else {
                return None;
            };
            let waiting_total = usize::try_from(*total).unwrap_or(0);
            let mut seen = Occupancy { holders: Vec::new(), waiting: Vec::new(), waiting_total };
            for one in holders.chunks(2) {
                seen.holders.push(holder(one)?);
            }
            for one in waiting {
                seen.waiting.push(owner(one)?);
            }
            Some(seen)
        }),
    }
}

/// The keys on one page, and where the next one begins: 0 after the last one. Keys that are no text are no
/// locks.
pub(crate) fn scanned(reply: Value, address: &str) -> StoreResult<(Vec<String>, u64)> {
    let page = match reply {
        Value::Array(parts) => <[Value; 2]>::try_from(parts).map_err(Value::Array),
        other => Err(other),
    };
    match page {
        Ok([Value::BulkString(cursor), Value::Array(keys)]) => {
            let next = from_utf8(&cursor).ok().and_then(|text| text.parse().ok());
            let next = next.ok_or_else(|| unexpected(&Value::BulkString(cursor), address))?;
            let mut texts = Vec::new();
            for key in keys {
                if let Value::BulkString(key) = key
                    && let Ok(text) = String::from_utf8(key)
                {
                    texts.push(text);
                }
            }
            Ok((texts, next))
        }
        Ok([other, _]) | Err(other) => Err(unexpected(&other, address)),
    }
}

/// The keys in the reply to a step of a roll call. Only the last step has any.
pub(crate) fn roll(reply: &Value) -> Vec<Arc<str>> {
    let mut keys = Vec::new();
    for key in reply.as_sequence().unwrap_or_default() {
        if let Value::BulkString(key) = key {
            keys.push(text(key));
        }
    }
    keys
}

/// How often the server has read from its clients. Its count of commands would include those of a list's scripts.
pub(crate) fn traffic(reply: &Value, address: &str) -> StoreResult<u64> {
    let statistics: String = redis::from_redis_value_ref(reply).unwrap_or_default();
    let reads = statistics.lines().find_map(|line| line.strip_prefix("total_reads_processed:"));
    reads.and_then(|reads| reads.trim().parse().ok()).ok_or_else(|| unexpected(reply, address))
}

/// The positions of locks among the keys that were asked for, with their holders.
pub(crate) fn held(reply: Value, address: &str) -> StoreResult<Vec<(usize, Holder)>> {
    let found = |found: &[Value]| {
        let (Value::Int(position), rest) = found.split_first()? else { return None };
        Some((usize::try_from(*position).ok()?.checked_sub(1)?, holder(rest)?))
    };
    let each = |all: &[Value]| {
        let mut held = Vec::new();
        for one in all.chunks(3) {
            held.push(found(one)?);
        }
        Some(held)
    };
    let held = match &reply {
        Value::Array(all) => each(all),
        _ => None,
    };
    held.ok_or(reply).map_err(|reply| unexpected(&reply, address))
}

pub(crate) fn replaced(reply: Value, address: &str) -> StoreResult<Replaced> {
    match reply {
        Value::Int(2) => Ok(Replaced::Gone),
        Value::Int(3) => Err(foreign(address)),
        reply => read(&reply, address, |reply| match parts(reply)? {
            [holder] => owner(holder).map(Replaced::HeldBy),
            [_, Value::Int(left_ms)] => Some(Replaced::Done { remaining: remaining(*left_ms) }),
            _ => None,
        }),
    }
}

fn read<T>(reply: &Value, address: &str, read: impl FnOnce(&Value) -> Option<T>) -> StoreResult<T> {
    read(reply).ok_or_else(|| unexpected(reply, address))
}

fn parts(reply: &Value) -> Option<&[Value]> {
    match reply {
        Value::Array(parts) => Some(parts),
        _ => None,
    }
}

fn holder(parts: &[Value]) -> Option<Holder> {
    let [name, Value::Int(remaining_ms)] = parts else { return None };
    Some(Holder { owner: owner(name)?, remaining: remaining(*remaining_ms) })
}

fn owner(value: &Value) -> Option<Arc<str>> {
    match value {
        Value::BulkString(bytes) => Some(text(bytes)),
        _ => None,
    }
}
