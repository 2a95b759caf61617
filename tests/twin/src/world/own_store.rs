//! A store behind `LockStore`, as a user would write it for a database across the network.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use distlock::store::{BoxError, LockStore};
use tokio::sync::Mutex;
use tokio::time::sleep_until;

use super::network::{Network, network};
use crate::time::now;

pub(super) struct OwnStore {
    /// The connection that all requests share, one at a time. `None` for a pool that never runs out.
    only_connection: Option<Mutex<()>>,
}

/// The owner and the end of each key.
type Records = BTreeMap<String, (String, Duration)>;

pub(super) fn lose_data() {
    RECORDS.take();
}

pub(super) fn keys() -> usize {
    records(|records| records.len())
}

impl OwnStore {
    pub(super) fn with_pool() -> Self {
        Self { only_connection: None }
    }

    pub(super) fn with_one_connection() -> Self {
        Self { only_connection: Some(Mutex::default()) }
    }

    /// Waits for a connection, and runs `statement` on it.
    async fn request<T>(
        &self,
        method: &str,
        key: &str,
        statement: impl FnOnce(&mut Records) -> T,
    ) -> Result<T, BoxError> {
        let Some(connection) = &self.only_connection else {
            return send(method, key, statement).await;
        };
        let _turn = connection.lock().await;
        if network(|it| it.is_silent()) {
            // The request is lost, and keeps the connection until the library drops it.
            pending::<()>().await;
        }
        send(method, key, statement).await
    }
}

impl LockStore for OwnStore {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.request("take", key, |records| {
            let is_free = !records.contains_key(key);
            records.entry(key.to_owned()).or_insert_with(|| (owner.to_owned(), now() + lease));
            is_free
        })
        .await
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.request("renew", key, |it| move_end(it, key, owner, |end| end.max(now() + lease)))
            .await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        self.request("release", key, |it| move_end(it, key, owner, |_| now() + keep)).await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        self.request("holder", key, |it| {
            it.get(key).map(|(owner, end)| (owner.clone(), *end - now()))
        })
        .await
    }

    async fn next_token(&self, key: &str) -> Result<Option<u64>, BoxError> {
        // This request has been counted, so the count is higher than at each earlier one.
        self.request("next_token", key, |_| Some(network(|it| it.requests) as u64)).await
    }
}

/// Runs `statement` in the store, with a delay in each direction.
async fn send<T>(
    method: &str,
    key: &str,
    statement: impl FnOnce(&mut Records) -> T,
) -> Result<T, BoxError> {
    if network(|it| it.refuses_connections()) {
        return Err("connection refused".into());
    }
    sleep_until(network(Network::arrival)).await;
    network(|it| it.count(&(method, key)));
    let is_refused = method != "holder" && network(|it| it.refuses_writes());
    let reply =
        if is_refused { Err("the store is read-only".into()) } else { Ok(records(statement)) };
    sleep_until(network(Network::arrival)).await;
    if network(|it| it.refuses_connections()) { Err("connection reset".into()) } else { reply }
}

fn move_end(
    records: &mut Records,
    key: &str,
    owner: &str,
    new_end: impl FnOnce(Duration) -> Duration,
) -> bool {
    let record = records.get_mut(key).filter(|(holder, _)| holder == owner);
    record.map(|(_, end)| *end = new_end(*end)).is_some()
}

/// Gives access to the records that have not ended.
fn records<T>(access: impl FnOnce(&mut Records) -> T) -> T {
    RECORDS.with_borrow_mut(|records| {
        records.retain(|_, (_, end)| *end > now());
        access(records)
    })
}

thread_local! {
    static RECORDS: RefCell<Records> = RefCell::default();
}
