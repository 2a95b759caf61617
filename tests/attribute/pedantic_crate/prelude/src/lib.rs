//! A prelude that a company's services import.

#![deny(warnings, missing_docs, unreachable_pub, clippy::all, clippy::pedantic, clippy::nursery)]
#![allow(clippy::missing_panics_doc, clippy::significant_drop_tightening)]
#![forbid(unsafe_code)]

use std::sync::Mutex;

pub use distlock;
pub use distlock::{distributed_lock, lock_key, lock_template, LockError, LockKey};

lock_template!(pub PRELUDE = "strict:prelude:<id>");

/// A temporary at the end of the body, which in edition 2021 outlives the locals that it borrows.
///
/// # Errors
///
/// Fails if locking fails.
#[distributed_lock(key = "strict:temporary:<name>", guard = held)]
pub async fn temporary(
    (list, _): (Mutex<Vec<u8>>, u8),
    whole: Mutex<Vec<u8>>,
    name: &str,
) -> Result<usize, LockError> {
    std::future::ready(held.is_lost()).await;
    Ok(list.lock().unwrap().len() + whole.lock().unwrap().len())
}

/// The attribute in edition 2021.
///
/// # Errors
///
/// Fails if locking fails.
#[distributed_lock(key = "strict:older:<pair.0>:<name>", fallback_with = Err)]
pub async fn older_edition(
    pair: (u8, String),
    (name, _): (&str, String),
) -> Result<usize, LockError> {
    std::future::ready(()).await;
    Ok(pair.1.len() + name.len())
}

/// An async block, which in edition 2021 must not capture the unused reference.
///
/// # Errors
///
/// Fails if locking fails.
#[allow(clippy::manual_async_fn)]
#[distributed_lock(key = "strict:block:<id>")]
pub fn async_block(
    id: u64,
    _unused: &str,
) -> impl std::future::Future<Output = Result<u64, LockError>> + Send {
    async move { std::future::ready(Ok(id)).await }
}

/// Guards in keys and options, which in edition 2021 would outlive a block that ends in them.
///
/// # Errors
///
/// Fails if locking fails.
#[distributed_lock(
    keys = [
        PRELUDE.key(&*limit.try_lock().unwrap()),
        "strict:tuned:<limit.try_lock().unwrap()>:<limit.try_lock().unwrap()>",
    ],
    wait = std::time::Duration::from_secs(*limit.try_lock().unwrap()),
    lease = std::time::Duration::from_secs(*limit.try_lock().unwrap()),
)]
pub async fn tuned(limit: &Mutex<u64>) -> Result<LockKey, LockError> {
    std::future::ready(()).await;
    Ok(lock_key!("strict:tuned:<limit.try_lock().unwrap()>:<limit.try_lock().unwrap()>"))
}
