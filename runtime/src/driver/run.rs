//! The driver's loop.

use std::sync::Arc;
use std::thread;

use tokio::runtime;
use tokio::task::JoinSet;

use super::due_work::DueWork;
use super::jobs::Jobs;
use crate::observe::telemetry;
use crate::state::{ClientState, DriverConnection, DriverLocation, LockTable, Phase};
use crate::util::clock::Timestamp;
use crate::util::task;

/// Starts a driver that is registered in the table already.
pub(crate) fn start(client: Arc<ClientState>, location: DriverLocation) {
    let mut driver = Driver { client, location, is_registered: true, has_begun: false };
    if location != DriverLocation::OwnThread {
        return drop(tokio::spawn(async move { driver.run().await }));
    }
    driver.client.home.driver_starts();
    #[cfg(feature = "__simulator")]
    if let Some(world) = crate::util::simulated::world() {
        return world.start_thread(Box::pin(async move { driver.run().await }));
    }
    // If no thread or no runtime can be made, the driver is dropped, which wakes the waiters. The
    // next update of the table tries again.
    drop(thread::Builder::new().name("distlock-driver".to_owned()).spawn(move || {
        if let Ok(runtime) = runtime::Builder::new_current_thread().enable_all().build() {
            #[cfg(feature = "blocking")]
            driver.client.thread.set(Some(runtime.handle().clone()));
            // The runtime is dropped first, so the jobs are gone before another driver starts.
            runtime.block_on(driver.run());
        }
    }));
}

/// A driver. If it is dropped before its loop has ended, all that it had begun is tried again.
struct Driver {
    client: Arc<ClientState>,
    location: DriverLocation,
    /// Whether the table lists this driver.
    is_registered: bool,
    /// Whether `run` was ever polled.
    has_begun: bool,
}

impl Driver {
    async fn run(&mut self) {
        self.has_begun = true;
        let client = Arc::clone(&self.client);
        let jobs = Jobs::new(Arc::clone(&client));
        // Bounded: one job for each release that is not answered, and some for all renewals and
        // contenders.
        let mut under_way = JoinSet::new();
        loop {
            // Created before the table is read, so that no later change is missed.
            let woken = client.wake_driver.notified();
            let (work, wake_at) = self.plan(under_way.len());
            for hold in &work.ended {
                client.report_loss(&hold.lock, hold.end);
            }
            for hold in &work.overlong {
                telemetry::overlong(hold.lease.lock(), hold.lease.age(), hold.usual);
            }
            if !self.is_registered {
                return;
            }
            for job in jobs.for_work(work) {
                match self.location {
                    DriverLocation::OwnThread => drop(under_way.spawn(task::adopted(job))),
                    // The store answers at the first poll, so nothing stays half done if the
                    // runtime is not polled any more.
                    DriverLocation::Runtime(_) => job.await,
                }
            }
            let mut finished = tokio::select! {
                biased;
                () = woken => None,
                () = sleep_until(&client, wake_at) => None,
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

    /// Returns the work that is due, and when to wake up next. Unregisters this driver if it has
    /// no work, no `running_jobs`, and no reason to stay.
    fn plan(&mut self, running_jobs: usize) -> (DueWork, Timestamp) {
        let client = &self.client;
        let mut table = client.table();
        let now = client.now();
        let work = DueWork::take(&mut table, client.capabilities.holds_end, now);
        let next = table.next_due();
        let may_end = match self.location {
            DriverLocation::OwnThread => table.phase != Phase::Open && table.blocked == 0,
            DriverLocation::Runtime(_) => true,
        };
        if may_end && running_jobs == 0 && !work.has_requests() && next == Timestamp::NEVER {
            self.unregister(&mut table);
            self.is_registered = false;
        }
        // Keep an earlier planned wake-up: one needless iteration is cheaper than being woken by
        // each new hold that is due before `next`. (A driver on a user's runtime exits instead.)
        let planned = Some(table.sleeps_until).filter(|planned| !may_end && *planned > now);
        let wake_at = planned.map_or(next, |planned| planned.min(next));
        table.sleeps_until = wake_at;
        if table.phase != Phase::Open {
            // The last contender may have been given up.
            client.closing.notify_waiters();
        }
        let wakers = table.waiters.take_wakers();
        drop(table);
        if let Some(wakers) = wakers {
            wakers.wake();
        }
        (work, wake_at)
    }

    fn unregister(&self, table: &mut LockTable) {
        table.remove_driver(self.location);
        // Done under the table's mutex, so that it cannot affect the next driver.
        if self.location == DriverLocation::OwnThread {
            self.client.home.driver_ended();
            #[cfg(feature = "blocking")]
            self.client.thread.set(None);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if !self.is_registered {
            return;
        }
        // The replies that this driver was waiting for are lost.
        let mut table = self.client.table();
        let now = self.client.now();
        self.unregister(&mut table);
        table.sleeps_until = Timestamp::NEVER;
        table.connection = DriverConnection::Unknown { retry_from: now };
        table.waiters.restart();
        table.watchdog.restart(now);
        table.releases.restart();
        // All waiters are woken, and their next poll starts a new driver.
        let wakers = table.waiters.take_wakers().unwrap_or_default();
        drop(table);
        // User code (a waker or a tracing subscriber) panicked in a job. Holds still need renewing,
        // so start another driver. Do so before calling the wakers, which may panic again.
        if self.has_begun && self.location == DriverLocation::OwnThread {
            self.client.update(|_| ());
        }
        self.client.connection_tried.notify_waiters();
        wakers.wake();
    }
}

async fn sleep_until(client: &ClientState, time: Timestamp) {
    if time == Timestamp::NEVER {
        std::future::pending::<()>().await;
    } else {
        tokio::time::sleep(time.since(client.now())).await;
    }
}
