//! What happens after a caller has failed to get its key: the error, the statistics and the log.

use std::time::Duration;

use super::caller::Caller;
use super::history::CallHistory;
use super::refusal::{Refusal, Verdict};
use crate::backend::{Expiry, contender_of};
use crate::error::{LockError, LockErrorKind};
use crate::observe::overload::Unserved;
use crate::observe::telemetry;
use crate::options::Settings;

impl Caller {
    /// Turns a refusal of [`acquire`](Self::acquire) into the call's error, and records the failure.
    /// The call has `spent` some of its `wait` on other keys.
    ///
    /// Call this before dropping `self`: the queue forgets the holder when its last waiter leaves.
    pub(crate) fn fail(&self, refusal: Refusal, spent: Duration, call: &CallHistory) -> LockError {
        let (client, key) = (&self.client, &self.key);
        let mut report = client.update(|table| {
            let mut report = table.waiters.report(key, self.begun_at, self.ticket());
            // Read the key's owner, and whether this process is releasing that owner, in one update of the
            // table. If the release finished between two reads, a released owner would look like a holder.
            report.is_given_up =
                report.owner.as_ref().is_some_and(|it| table.releases.gives_up(it));
            report.is_lingering = report
                .owner
                .as_ref()
                .is_some_and(|it| table.releases.is_lingering(contender_of(it)));
            report
        });
        let verdict = refusal.verdict(client, key, &mut report, &self.history, call);
        client.update(|table| {
            let by_name = &mut table.stats;
            by_name.failed(&self.name);
            let name = by_name.id(&self.name);
            report.usual_hold = by_name.get_mut(name).usual_hold();
            if let (Refusal::TimedOut, Some(holder), None) =
                (&refusal, &report.owner, &report.last_error)
                && !self.settings.expects_a_holder()
            {
                by_name.timeouts.add(&self.name, key, holder, client.now());
            }
        });
        if client.capabilities.expiry != Expiry::WithLease {
            // Without leases, the end of the other hold cannot be predicted.
            report.expected_end = None;
        }
        report.assumed_lease = match client.capabilities.expiry {
            Expiry::WithProcess => Settings::DEFAULT.lease(),
            Expiry::WithLease | Expiry::WithSession(_) => self.settings.lease(),
        };
        let error = refusal
            .error(verdict.clone(), client, key, &self.settings, &report)
            .with_waited(client.now().since(self.begun_at - spent));
        self.record(&error);
        match verdict {
            // `wait` ended before the store answered, but the call's previous try had found the key held.
            // The calling code gets a busy error that names this holder. That happens after `record`, so
            // the log and the page for operators show the original error: the store did not answer in time.
            Verdict::BusyAtLastTry(holder) => error.with_owner(Some(holder)).busy(),
            _ => error,
        }
    }

    /// Reports the call's `error` to the log and to the page for operators.
    fn record(&self, error: &LockError) {
        if error.kind() == LockErrorKind::Backend {
            self.client.outages.call_failed(error);
        }
        self.client.recent.refused(error, &self.settings);
        if let Some(key) = error.key().filter(|_| error.is_busy()) {
            let is_full = error.kind() == LockErrorKind::QueueFull;
            self.note_overload(key, if is_full { Unserved::QueueFull } else { Unserved::TimedOut });
        }
    }

    /// Counts this caller as unserved in the overload statistics, and logs a summary if one is due. A
    /// caller that does not queue, or that is a candidate for leader, is no sign of overload.
    pub(super) fn note_overload(&self, key: &str, why: Unserved) {
        if !self.mode.queues() || self.settings.is_election {
            return;
        }
        let mut table = self.client.table();
        let name = table.stats.id(&self.name);
        if let Some(refusals) = table.stats.get_mut(name).refusals.add(why, self.client.now()) {
            let waiting = table.waiters.waiting(key);
            drop(table);
            telemetry::overloaded(&self.name, key, refusals, waiting);
        }
    }
}
