//! Each argument of the attribute with each of its values, and the other two macros.

use std::sync::Arc;
use std::time::Duration;

use distlock::{
    HeldLock, LockClient, LockError, LockKey, distributed_lock, lock_key, lock_template,
};

struct Order {
    id: u64,
    regions: Vec<String>,
    pair: (u32, u32),
}

impl Order {
    const KIND: &'static str = "order";

    fn tenant(&self) -> &str {
        "acme"
    }

    #[distributed_lock(
        key = "<Self::KIND>:<self.id>:<self.tenant()>:<self.pair.0>:<self.regions[0]>"
    )]
    async fn ship(&mut self) -> Result<(), LockError> {
        self.id += 1;
        Ok(())
    }
}

#[derive(Debug)]
struct Failure(LockError);

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self(error)
    }
}

#[distributed_lock(
    key = "all:<id>",
    wait = "500ms",
    lease = "5s",
    max_hold = "1m",
    client = &locks,
    fallback_with = |error| Err(error.into()),
    fencing = true,
    guard = held,
    max_waiters = 10,
    name = "all",
    on_lost = "cancel",
    on_unavailable = "run_unlocked",
    reentrant = false,
    release = "await",
    strict = true,
    when = id > 0,
    crate = distlock,
)]
async fn every_argument(locks: LockClient, id: u64) -> Result<Option<HeldLock>, Failure> {
    let _ = locks;
    Ok(held)
}

#[distributed_lock(
    keys = ["a:<a>", lock_key!("b:<b>"), LockKey::literal("c")],
    wait = Duration::ZERO,
    client = locks,
    fallback = 0,
    fencing = false,
    on_lost = "signal",
    on_unavailable = "error",
    reentrant = true,
    release = "background",
    strict = false,
)]
async fn other_values(locks: &Arc<LockClient>, a: u64, b: u64) -> u64 {
    a + b
}

#[distributed_lock(key = STOCK.key(&sku_id), guard = held)]
fn not_async(sku_id: u64) -> Result<HeldLock, Failure> {
    Ok(held)
}

#[distributed_lock(key = "report:<day>", client = locks, wait = "1h2m3s4ms", fallback_with = Answer::from)]
async fn with_a_path(locks: LockClient, day: &str) -> Answer {
    Answer(day.len())
}

struct Answer(usize);

impl From<LockError> for Answer {
    fn from(_: LockError) -> Self {
        Self(0)
    }
}

lock_template! {
    /// One item of the stock.
    pub STOCK = "stock:lock:<sku_id as u64>", wait = "3s", lease = "10s", fencing = true;
    pub(crate) NIGHTLY = "jobs:nightly", max_hold = "1h", max_waiters = 1, on_lost = "signal";
    PLAIN = "plain:<a>:<b>", reentrant = false, release = "background", strict = false;
    TYPED = "typed:<id as uuid>:<text as str>"
}

fn templates(sku_id: u64, id: uuid::Uuid) -> [LockKey; 4] {
    fn constant<T: Copy + std::fmt::Debug + Send + Sync + 'static>(_: T) {}
    constant(STOCK);
    [STOCK.key(&sku_id), NIGHTLY.key(), PLAIN.key("text", &1), TYPED.key(&id, "text")]
}

#[tokio::test]
async fn every_argument_works() {
    let locks = LockClient::in_memory();
    let held = every_argument(locks.clone(), 7).await.unwrap();
    assert_eq!(held.unwrap().key(), "all:7");
    assert!(every_argument(locks.clone(), 0).await.unwrap().is_none(), "when = false");
    assert_eq!(other_values(&Arc::new(locks.clone()), 1, 2).await, 3);
    assert_eq!(with_a_path(locks.clone(), "monday").await.0, 6);
    let order = Order { id: 7, regions: vec!["north/west".into()], pair: (1, 2) };
    let mut order = order;
    locks.scope_default(order.ship()).await.unwrap();
    assert_eq!(order.id, 8);
}

#[test]
fn a_function_that_is_not_async_works() {
    let held = LockClient::in_memory().blocking().scope_default(|| not_async(7)).unwrap();
    assert_eq!(held.key(), "stock:lock:7");
}
