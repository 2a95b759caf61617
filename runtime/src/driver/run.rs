//! The driver's loop.

use std::sync::Arc;

use tokio::task::JoinSet;

use super::core::Core;
use super::jobs::{Shared, jobs};
use super::state::DriverLocation;
use crate::observe::telemetry;
use crate::util::clock::Timestamp;
use crate::util::task;

impl Core {
    /// Starts a driver.
    pub(super) fn start(&self, location: DriverLocation) {
        // The caller holds an `Arc`, so the upgrade succeeds.
        let Some(core) = self.this.upgrade() else { return };
        let mut driver = Driver { core, location, armed: true, began: false };
        match location {
            DriverLocation::OwnThread => {
                driver.core.home.driver_starts();
                spawn_thread(driver);
            }
            DriverLocation::Runtime(_) => {
                task::spawn(Box::pin(async move { driver.run().await }));
            }
        }
    }
}

/// Runs the driver on a thread of its own.
fn spawn_thread(mut driver: Driver) {
    // If no thread or no runtime can be made, the driver is dropped, which wakes the waiters. The
    // next change of the state tries again.
    drop(task::spawn_thread(
        "distlock-driver",
        Box::new(move || {
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build()
            else {
                return;
            };
            #[cfg(feature = "blocking")]
            driver.core.thread.set(Some(runtime.handle().clone()));
            runtime.block_on(driver.run());
        }),
    ));
}

/// A driver. Its drop tells the core that it is gone, however it ended.
struct Driver {
    core: Arc<Core>,
    location: DriverLocation,
    /// Whether the drop must call `driver_died`.
    armed: bool,
    /// Whether `run` was ever polled.
    began: bool,
}

impl Drop for Driver {
    fn drop(&mut self) {
        if !self.armed {
            return;
        }
        let wakers = self.core.driver_died(self.location);
        // User code (a waker or a tracing subscriber) panicked in a job. Holds still need renewing,
        // so start another driver. Do so before calling the wakers, which may panic again.
        if self.began && self.location == DriverLocation::OwnThread {
            drop(self.core.edit());
        }
        self.core.connection_tried.notify_waiters();
        wakers.wake();
    }
}

impl Driver {
    async fn run(&mut self) {
        self.began = true;
        let core = &self.core;
        let shared = Arc::new(Shared::new());
        // Bounded: one job for each release that is not answered, and some for all renewals and
        // contenders.
        let mut under_way = JoinSet::new();
        loop {
            // Created before the turn reads the state, so that no later change is missed.
            let woken = core.wake.notified();
            let mut turn = core.turn(self.location, under_way.is_empty());
            // The last turn has unregistered this driver, and another may have started since.
            self.armed = !turn.done;
            if let Some(wakers) = turn.wakers.take() {
                wakers.wake();
            }
            let sleep_until = turn.sleep_until;
            for hold in &turn.ended {
                telemetry::ended(&hold.lock, hold.end);
                core.recent.lost(&hold.lock, hold.end);
            }
            for hold in &turn.overlong {
                telemetry::overlong(hold.lease.lock(), hold.lease.age(), hold.usual);
            }
            if turn.done {
                return;
            }
            for job in jobs(core, &shared, turn) {
                match self.location {
                    DriverLocation::OwnThread => drop(under_way.spawn(job)),
                    // The store answers at the first poll, so nothing stays half done if the
                    // runtime is not polled any more.
                    DriverLocation::Runtime(_) => job.await,
                }
            }
            let mut finished = tokio::select! {
                () = woken => None,
                () = sleep(core, sleep_until) => None,
                Some(finished) = under_way.join_next() => Some(finished),
            };
            // A job that panicked has not recorded its reply. Dropping the driver retries
            // everything.
            while let Some(result) = finished.take().or_else(|| under_way.try_join_next()) {
                if result.is_err() {
                    return;
                }
            }
        }
    }
}

async fn sleep(core: &Core, until: Timestamp) {
    if until == Timestamp::NEVER {
        std::future::pending::<()>().await;
    } else {
        tokio::time::sleep(until.since(core.now())).await;
    }
}
