//! Snapshots of a client's holds and waiters, for metrics and operators.

use std::sync::Arc;
use std::time::Duration;

use super::core::Core;
use super::roll_call::keep_oldest;
use crate::backend::roll_call::report::{ToldHold, ToldWait, presence};
use crate::backend::roll_call::{Line, Question, ROLL_LENGTH, Scope};
use crate::lease::Lease;
use crate::observe::by_name::{Counts, Snapshot};
use crate::observe::name::Name;
use crate::util::clock::Timestamp;
use crate::util::sort::sort_by;

impl Core {
    /// The leases of this client's holds.
    pub(crate) fn leases(&self) -> Vec<Arc<Lease>> {
        let mut leases = Vec::new();
        for (_, lease) in self.lock().watchdog.named_leases() {
            leases.push(Arc::clone(lease));
        }
        leases
    }

    /// This client's statistics per lock name, in a stable order.
    pub(crate) fn by_name(&self) -> Vec<Snapshot> {
        let state = self.lock();
        let now = self.now();
        let mut snapshots = state.watchdog.by_name.snapshots(now);
        for (name, lease) in state.watchdog.named_leases() {
            let snapshot = &mut snapshots[name.index()];
            snapshot.held += 1;
            snapshot.oldest_hold = snapshot.oldest_hold.max(Some(now.since(lease.begun_at())));
        }
        snapshots
    }

    /// The answer to a roll call. Empty if this client has nothing to do with those keys.
    pub(super) fn answer(&self, question: &Question) -> Vec<Line> {
        match question {
            Question::Keys { prefix } => {
                let scope = Scope::Under(Arc::clone(prefix));
                let holds = self.told_holds(&scope, ROLL_LENGTH).into_iter();
                let waits = self.told_waits(&scope, ROLL_LENGTH).into_iter();
                let holds = holds.map(|(hold, _)| (hold.age, hold.key));
                let mut lines = holds.chain(waits.map(|wait| (wait.waited, wait.key))).collect();
                keep_oldest(&mut lines, ROLL_LENGTH, |(age, _): &Line| *age);
                lines
            }
            Question::Report { most: 0, .. } => vec![presence(&self.instance.signature())],
            Question::Report { scope, most } => {
                let mut lines = vec![presence(&self.instance.signature())];
                lines.extend(self.told_holds(scope, *most).iter().map(|(hold, _)| hold.line()));
                lines.extend(self.told_waits(scope, *most).iter().map(ToldWait::line));
                if lines.len() == 1 { Vec::new() } else { lines }
            }
        }
    }

    /// The `most` oldest holds in `scope`, each with the time that it has left.
    pub(crate) fn told_holds(&self, scope: &Scope, most: usize) -> Vec<(ToldHold, Duration)> {
        let state = self.lock();
        let leases = state.watchdog.named_leases().filter(|(_, lease)| scope.has(lease.key()));
        let mut leases: Vec<_> = leases.map(|(name, lease)| (name, Arc::clone(lease))).collect();
        let names = state.watchdog.by_name.all().to_vec();
        drop(state);
        let now = self.now();
        leases.retain(|(_, lease)| lease.over_at(now).is_none());
        keep_oldest(&mut leases, most, |(_, lease)| now.since(lease.begun_at()));
        let told = leases.into_iter().map(|(name, lease)| {
            // Locks without a name have nothing in common, so nothing is usual for them.
            let counts = Some(&names[name.index()]).filter(|counts| counts.name != Name::UNNAMED);
            let age = now.since(lease.begun_at());
            let hold = ToldHold {
                key: Arc::clone(lease.key()),
                owner: Arc::clone(&lease.lock().owner),
                name: counts.map(|counts| (*counts.name).into()),
                age,
                usual: counts.and_then(Counts::usual_hold),
                is_long: counts.and_then(Counts::overlong_after).is_some_and(|long| age >= long),
                is_failing: lease.renewal_failure().is_some(),
            };
            (hold, lease.remaining())
        });
        told.collect()
    }

    /// The `most` longest waits in `scope`.
    pub(crate) fn told_waits(&self, scope: &Scope, most: usize) -> Vec<ToldWait> {
        let (client, now) = (self.instance.signature(), self.now());
        let awaited = self.awaited().into_iter().filter(|(key, ..)| scope.has(key));
        let standby = self.lock().roll_calls.standby.clone();
        let told = awaited.map(|(key, callers, since)| ToldWait {
            stands_by: standby.contains(&key),
            key,
            client: Arc::clone(&client),
            callers,
            waited: now.since(since),
        });
        let mut waits = told.collect();
        keep_oldest(&mut waits, most, |wait: &ToldWait| wait.waited);
        waits
    }

    /// Whether `shutdown` was called.
    pub(crate) fn is_shut_down(&self) -> bool {
        self.lock().is_shut_down()
    }

    /// Waits until `shutdown` is called.
    pub(crate) async fn shutdown_begun(&self) {
        loop {
            // Notified at each change of a client that is closing, the first one included.
            let changed = self.quiet.notified();
            if self.is_shut_down() {
                return;
            }
            changed.await;
        }
    }

    /// Until the result is dropped, tells viewers that this client waits for `key` only to become
    /// the leader.
    pub(crate) fn stand_by(&self, key: Arc<str>) -> Standby<'_> {
        self.lock().roll_calls.standby.push(Arc::clone(&key));
        Standby { core: self, key }
    }

    /// Renews this client's holds of `key` at once, to find out whether another owner has the lock.
    pub(crate) fn verify(&self, key: &str) {
        let now = self.now();
        self.edit().watchdog.verify(key, now);
    }

    /// The keys with waiters in this client, sorted, each with the number of waiters and the start
    /// of the longest wait.
    pub(crate) fn awaited(&self) -> Vec<(Arc<str>, usize, Timestamp)> {
        let mut awaited = self.lock().waiters.awaited();
        sort_by(&mut awaited, |(one, ..), (other, ..)| one.cmp(other));
        awaited
    }
}

/// See [`Core::stand_by`].
pub(crate) struct Standby<'a> {
    core: &'a Core,
    key: Arc<str>,
}

impl Drop for Standby<'_> {
    fn drop(&mut self) {
        self.core.lock().roll_calls.standby.retain(|key| !Arc::ptr_eq(key, &self.key));
    }
}

#[cfg(feature = "metrics")]
impl crate::observe::reporter::Reported for Core {
    fn by_name(&self) -> Vec<Snapshot> {
        Self::by_name(self)
    }
}
