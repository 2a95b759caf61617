//! Admin requests: inspecting and listing locks, and replacing their owners.

use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::SimpleQueryRow;

use super::call::{Call, Rows, cell, duration, millis, number, owner, text};
use super::channel::PostgresChannel;
use super::messages::decode_key;
use crate::backend::toolkit::bytes::prefix_end;
use crate::backend::{
    AdminChannel, BoxFuture, Holder, ListPage, Lock, Occupancy, Replaced, StoreResult,
};

impl AdminChannel for PostgresChannel {
    fn look(&self, key: &Arc<str>, most: usize) -> BoxFuture<StoreResult<Occupancy>> {
        let call = Call::new("look").key(key).number(most.try_into().unwrap_or(i32::MAX).into());
        self.connection.request(call, |rows| {
            let mut seen = Occupancy::default();
            for row in rows {
                match cell(row, 0)? {
                    "holder" => seen.holders.push(holder(row)?),
                    "waiting" => seen.waiting.push(owner(cell(row, 1)?).into()),
                    _ => seen.waiting_total = cell(row, 2)?.parse().ok()?,
                }
            }
            Some(seen)
        })
    }

    /// `from` is the last key of the previous page, in hexadecimal.
    fn list(&self, prefix: &Arc<str>, from: Arc<str>) -> BoxFuture<StoreResult<ListPage>> {
        let first = match decode_key(&from) {
            // The smallest key greater than `last`.
            Some(last) if !last.is_empty() => format!("{last}\0"),
            _ => prefix.as_ref().to_owned(),
        };
        let call = Call::new("list").key(&first).bytes(&prefix_end(prefix));
        self.connection.request(call.number(PAGE).number(HOLDERS_IN_LIST), page)
    }

    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>> {
        let call = Call::new("replace").key(&lock.key).owner(former.map_or("", |owner| owner));
        let call = call.owner(&lock.owner).number(millis(lease)).changing(lock);
        self.connection.request(call, |rows| {
            Some(match number(rows, 0)? {
                1 => Replaced::Done { remaining: number(rows, 2).map_or(Duration::MAX, duration) },
                2 => Replaced::Gone,
                _ => Replaced::HeldBy(owner(text(rows, 1)?).into()),
            })
        })
    }

    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>> {
        self.connection.request(Call::new("announce").key(key), |_| Some(()))
    }
}

/// Reads a holder from the second column (owner) and the third (remaining milliseconds).
fn holder(row: &SimpleQueryRow) -> Option<Holder> {
    let remaining = duration(cell(row, 2)?.parse().ok()?);
    Some(Holder { owner: owner(cell(row, 1)?).into(), remaining })
}

fn page(rows: &Rows) -> Option<ListPage> {
    let mut locks: Vec<(Arc<str>, Vec<Holder>)> = Vec::new();
    let (mut keys, mut last) = (0, "");
    for row in rows {
        let digits = cell(row, 0)?;
        if digits != last {
            (keys, last) = (keys + 1, digits);
        }
        if cell(row, 1).is_none() {
            continue;
        }
        let key = decode_key(digits)?;
        match locks.last_mut() {
            Some((latest, holders)) if **latest == *key => holders.push(holder(row)?),
            _ => locks.push((key.into(), vec![holder(row)?])),
        }
    }
    let next = (keys == PAGE).then(|| last.into());
    Some(ListPage { locks, next })
}

/// The number of keys that `list` reads per page.
const PAGE: i64 = 1000;

/// The maximum number of holders that `list` returns per lock.
const HOLDERS_IN_LIST: i64 = 100;
