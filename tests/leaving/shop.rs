//! A database that finishes each write, even if its sender has left.

use std::cell::Cell;
use std::time::Duration;

use distlock::{LockClient, LockError, LockRequest, lock_key};
use tokio::time::{Instant, sleep};

/// One item's row, and the `LockClient` that guards it. All settings are the defaults.
pub(crate) struct Shop {
    pub(crate) client: LockClient,
    written_at: Cell<Instant>,
    pub(crate) writes: Cell<u32>,
    /// How many writes began before the previous one had taken effect.
    pub(crate) oversales: Cell<u32>,
}

impl Shop {
    pub(crate) fn new() -> Self {
        Self {
            client: LockClient::in_memory(),
            written_at: Cell::new(Instant::now()),
            writes: Cell::new(0),
            oversales: Cell::new(0),
        }
    }

    /// A shop whose earlier sales took these times.
    pub(crate) async fn after(sales: impl IntoIterator<Item = Duration>) -> Self {
        let shop = Self::new();
        for time in sales {
            shop.sell(time).await.unwrap();
        }
        shop.writes.set(0);
        shop
    }

    pub(crate) fn stock(&self, sku: u32) -> LockRequest {
        self.client.lock(lock_key!("stock:<sku>"))
    }

    pub(crate) async fn sell(&self, time: Duration) -> Result<(), LockError> {
        self.stock(ITEM).run(|_| self.write(time)).await
    }

    /// Sends a write that takes effect after `time`, and waits for it.
    pub(crate) async fn write(&self, time: Duration) {
        let now = Instant::now();
        self.writes.update(|count| count + 1);
        self.oversales.update(|count| count + u32::from(now < self.written_at.get()));
        self.written_at.update(|earlier| earlier.max(now + time));
        sleep(time).await;
    }
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The item that [`Shop::sell`] sells.
pub(crate) const ITEM: u32 = 7;

/// A `wait` that outlasts any settling time.
pub(crate) const PATIENT: Duration = ms(600_000);
