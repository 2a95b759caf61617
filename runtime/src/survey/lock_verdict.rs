//! Judges one lock, as a pure function of what the store has shown and what clients have reported.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::known::KnownLock;
use super::known_holder::KnownHolder;
use super::report::{Count, HolderReport, LockReport, LockState, WaiterReport, time};
use crate::backend::contender_of;
use crate::backend::roll_call::report::{ReportedTimeouts, ReportedWait};
use crate::client::LockOwner;
use crate::util::clock::Timestamp;
use crate::util::instance::who;
use crate::util::owner_id::{ClientId, client_of};

/// All that a verdict depends on.
pub(super) struct Evidence<'a> {
    pub(super) key: &'a Arc<str>,
    /// What the store has shown.
    pub(super) lock: &'a KnownLock,
    pub(super) reported: &'a Reported,
    /// The survey's own client.
    pub(super) own: ClientId,
    /// A holder that was last seen before then may have been lost in an outage.
    pub(super) doubted_before: Timestamp,
    /// Whether `lock` was just read, from a store that cannot mark a key as resting.
    pub(super) hides_resting: bool,
    pub(super) now: Timestamp,
}

/// What clients say of one key.
#[derive(Default)]
pub(super) struct Reported {
    /// The holds of the survey's own client, apart from those that the store has lost.
    pub(super) ours: Vec<KnownHolder>,
    /// The holds of any client that the store has lost.
    pub(super) unstored: Vec<KnownHolder>,
    pub(super) waits: Vec<ReportedWait>,
    /// How many holds each client reported, in the same answer as its waits.
    pub(super) holds: HashMap<Option<ClientId>, usize>,
    pub(super) timeouts: Vec<ReportedTimeouts>,
}

/// Returns `None` if the lock is free, as far as is known.
pub(super) fn judge(evidence: &Evidence<'_>) -> Option<LockReport> {
    let Reported { unstored, timeouts, .. } = evidence.reported;
    let holders = evidence.holders();
    if holders.is_empty() {
        return evidence.between_holders();
    }
    let is_behind_holder = |series: &&ReportedTimeouts| {
        let mut owners = holders.iter().map(|report| report.holder.owner().as_str());
        owners.any(|owner| contender_of(owner) == contender_of(&series.holder))
    };
    let timing_out_for = timeouts.iter().filter(is_behind_holder).map(|it| it.length).max();
    let mut report = evidence.report(holders, timing_out_for);
    if evidence.may_lack_callers(&report.holders) {
        report.callers = Count::AtLeast(report.callers.known());
    }
    Some(with_unaware(report, unstored.first().map(|seen| &seen.owner)))
}

impl Evidence<'_> {
    /// The holders to show, the worst first.
    fn holders(&self) -> Vec<HolderReport> {
        let Self { key, lock, reported, own, now, .. } = *self;
        let report = |seen: &KnownHolder| seen.report(key, own, now);
        let mut holders: Vec<_> = reported.ours.iter().map(report).collect();
        // Beside our exclusive hold, whoever else was seen is gone.
        let is_alone = holders.iter().any(|report| report.holder.owner().kind().is_exclusive());
        if !is_alone && !lock.is_between_holders {
            let is_current = |seen: &&KnownHolder| {
                let is_ours = seen.client() == Some(own) && !seen.is_resting_or_detached();
                !is_ours && seen.seen_at >= self.doubted_before
            };
            holders.extend(lock.holders.iter().filter(is_current).map(report));
        }
        holders.sort_by(|one, other| {
            let owner = |report: &HolderReport| Arc::clone(report.holder.shared_owner());
            one.state.cmp(&other.state).then_with(|| owner(one).cmp(&owner(other)))
        });
        if holders.is_empty() {
            let doubted =
                |report| HolderReport { state: LockState::NotRenewed, is_stored: false, ..report };
            holders.extend(reported.unstored.iter().map(report).map(doubted));
        }
        // The store has our owner, and we hold nothing.
        if holders.is_empty() && self.hides_resting {
            let resting =
                |report| HolderReport { state: LockState::Resting, is_judged: true, ..report };
            holders.extend(lock.holders.iter().map(report).map(resting));
        }
        holders
    }

    /// A hot lock changes hands between any two looks, and must not vanish with its last known holder.
    fn between_holders(&self) -> Option<LockReport> {
        let Self { key, lock, own, now, .. } = *self;
        let last = lock.holders.first().filter(|it| it.seen_at >= self.doubted_before)?;
        // Entries in the store's queue outlast their callers, so they alone do not make a free lock hot.
        let is_hot = |waiter: &WaiterReport| waiter.waited.is_some() || !lock.is_between_holders;
        let event = if lock.is_unlocking {
            "It is being unlocked by force".to_owned()
        } else if self.waiters(&[]).iter().any(is_hot) {
            format!("It has just left {}", who(&last.owner))
        } else {
            return None;
        };
        let explanation = Some(format!("{event}, and the next holder is not known yet."));
        let gone =
            HolderReport { state: LockState::Held, is_judged: true, ..last.report(key, own, now) };
        Some(LockReport { explanation, ..self.report(vec![gone], None) })
    }

    /// One entry for each client whose callers wait beside these `holders`.
    ///
    /// The holders, the queue and the reports were read at different moments, between which a hot lock changes
    /// hands many times. So a wait is not assumed to have gone on since its report. And if a client is shown with
    /// other holds than it reported, its count is only a lower bound, without the callers that are shown as holders.
    fn waiters(&self, holders: &[HolderReport]) -> Vec<WaiterReport> {
        let (Reported { ours, unstored, waits, holds, .. }, own) = (self.reported, Some(self.own));
        let own_holds = ours.len() + unstored.iter().filter(|seen| seen.client() == own).count();
        let reported = waits.iter().map(|wait| {
            let client = client_of(&wait.client);
            let holds = if client == own { own_holds } else { *holds.get(&client).unwrap_or(&0) };
            let shown = at_work(holders).filter(|it| client_of(it.as_str()) == client).count();
            let callers = wait.callers.saturating_sub(shown.saturating_sub(holds));
            let waiter = WaiterReport {
                instance: who(&wait.client).into_owned(),
                kind: None,
                callers: if shown == holds { Count::Exactly } else { Count::AtLeast }(callers),
                waited: Some(wait.waited),
                stands_by: wait.stands_by,
            };
            (client, waiter)
        });
        let mut waiters = in_order_of_queue(self.lock, reported.collect(), self.own);
        waiters.retain(|waiter| waiter.callers.known() > 0);
        waiters
    }

    /// Whether the permits of a read lock or semaphore have changed hands since the clients reported. Callers
    /// may then wait for the permits that their process has kept, without an entry in the store's queue.
    fn may_lack_callers(&self, holders: &[HolderReport]) -> bool {
        let mut shown: HashMap<_, usize> = HashMap::new();
        for owner in at_work(holders).filter(|owner| !owner.kind().is_exclusive()) {
            *shown.entry(client_of(owner.as_str())).or_default() += 1;
        }
        shown.remove(&Some(self.own));
        shown.into_iter().any(|(client, shown)| match self.reported.holds.get(&client) {
            Some(reported) => *reported != shown,
            None => self.reported.waits.iter().any(|wait| client_of(&wait.client) == client),
        })
    }

    /// There must be at least one of the `holders`.
    fn report(
        &self,
        mut holders: Vec<HolderReport>,
        timing_out_for: Option<Duration>,
    ) -> LockReport {
        let (lock, waiters) = (self.lock, self.waiters(&holders));
        let standbys = waiters.iter().filter(|waiter| waiter.stands_by).count();
        // A leader that cannot say so itself, or is of a release that finds terms too long.
        if let [holder] = &mut holders[..]
            && standbys > 0
            && holder.state <= LockState::Held
        {
            holder.is_leader = true;
            if holder.state == LockState::LongHold {
                holder.state = LockState::Held;
            }
        }
        // A queue that was not read, or not to its end, may have more.
        let is_all = lock.queue_length.is_some_and(|length| length <= lock.queue.len());
        let callers: Count = waiters.iter().filter(|it| !it.stands_by).map(|it| it.callers).sum();
        let queued = lock.queue_length.unwrap_or_default().saturating_sub(standbys);
        let Reported { ours, unstored, .. } = self.reported;
        let name = ours.iter().chain(&lock.holders).chain(unstored).find_map(KnownHolder::name);
        with_long_wait(LockReport {
            name: name.map(str::to_owned),
            state: holders[0].state,
            explanation: explain(&holders[0]),
            holder_count: if lock.is_cut { Count::AtLeast } else { Count::Exactly }(holders.len()),
            holders,
            waiters,
            callers: if is_all { callers } else { Count::AtLeast(callers.known().max(queued)) },
            timing_out_for,
            queue: lock.queue.iter().map(|(owner, _)| owner.clone()).collect(),
            queue_length: lock.queue_length,
            ..LockReport::free(self.key, false)
        })
    }
}

/// The owners of those `holders` under which a caller works.
fn at_work(holders: &[HolderReport]) -> impl Iterator<Item = &LockOwner> {
    let is_idle = |state| matches!(state, LockState::Resting | LockState::Detached);
    holders.iter().filter(move |it| !is_idle(it.state)).map(|it| it.holder.owner())
}

/// The clients in the store's queue, followed by the `reported` ones that are not in it.
fn in_order_of_queue(
    lock: &KnownLock,
    mut reported: Vec<(Option<ClientId>, WaiterReport)>,
    own: ClientId,
) -> Vec<WaiterReport> {
    let mut waiters: Vec<WaiterReport> = Vec::new();
    // For each client, its place in `waiters` and the number of its entries.
    let mut places: HashMap<_, (usize, usize)> = HashMap::new();
    for (owner, _) in &lock.queue {
        let client = client_of(owner.as_str());
        // An owner of stored format 1 or 2 has no id for its client, so its name stands in.
        let identity = (client, who(owner.as_str()));
        if let Some((_, entries)) = places.get_mut(&identity) {
            *entries += 1;
            continue;
        }
        let its_own = reported.iter().position(|(sender, _)| client.is_some() && *sender == client);
        let waiter = match its_own.map(|at| reported.remove(at)) {
            Some((_, waiter)) => waiter,
            // Our callers have left since the look.
            None if client == Some(own) => continue,
            None => WaiterReport {
                instance: identity.1.to_string(),
                kind: None,
                callers: Count::AtLeast(1),
                waited: None,
                stands_by: false,
            },
        };
        places.insert(identity, (waiters.len(), 1));
        waiters.push(WaiterReport { kind: Some(owner.kind()), ..waiter });
    }
    for (place, entries) in places.into_values() {
        if let Count::AtLeast(callers) = &mut waiters[place].callers {
            *callers = entries.max(*callers);
        }
    }
    waiters.extend(reported.into_iter().map(|(_, waiter)| waiter));
    waiters
}

/// Makes a problem of a lock whose callers have waited long, unless it has another problem.
fn with_long_wait(mut report: LockReport) -> LockReport {
    let long = |length: Option<Duration>| length.filter(|it| *it >= LONG_WAIT).map(time);
    let timed_out = long(report.timing_out_for)
        .map(|time| format!("Callers have timed out for {time} behind the same holder."));
    let waited = long(report.longest_wait()).map(|time| format!("A caller has waited for {time}."));
    // That callers wait for a resting lock is what `min_hold` is for.
    if let Some(sentence) = timed_out.or(waited)
        && !report.state.is_problem()
        && report.state != LockState::Resting
    {
        let reason = report.explanation.map(|reason| format!(" {reason}")).unwrap_or_default();
        report.explanation = Some(sentence + &reason);
        report.state = LockState::LongWait;
    }
    report
}

/// Makes a problem of a lock if the owner `unaware` believes that it holds it, and the store says otherwise.
fn with_unaware(report: LockReport, unaware: Option<&Arc<str>>) -> LockReport {
    let Some(owner) = unaware.filter(|_| report.state >= LockState::NotRenewed) else {
        return report;
    };
    let explanation = format!(
        "{} still works under this lock, although the store no longer has its hold. It finds out at \
         its next renewal.",
        who(owner)
    );
    LockReport { state: LockState::NotRenewed, explanation: Some(explanation), ..report }
}

fn explain(report: &HolderReport) -> Option<String> {
    let holder = &report.holder;
    let who = who(holder.owner().as_str());
    Some(match report.state {
        LockState::Held if report.is_leader => format!("{who} is the leader."),
        LockState::Silent => format!("{who} does not answer: it is dead, frozen or cut off."),
        LockState::NotRenewed => {
            format!("{who} does not renew: it may be dead, frozen or cut off.")
        }
        LockState::LongHold => {
            let (age, usual) = (time(holder.age()?), time(report.usual_hold?));
            format!("{who} has held it for {age}, and {usual} is usual.")
        }
        LockState::Detached => {
            format!("{who} has detached the lock, and no other process has attached it yet.")
        }
        LockState::Resting => format!(
            "{who} has released it, and the key stays for its min_hold, or because its function was cut off."
        ),
        LockState::Foreign => {
            "This is not a distlock lock: the key holds another program's data or lock.".to_owned()
        }
        LockState::LongWait | LockState::Held | LockState::Free => return None,
    })
}

const LONG_WAIT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use Count::{AtLeast, Exactly};
    use LockState::{Detached, Foreign, Held, LongHold, LongWait, NotRenewed, Resting, Silent};

    use super::*;
    use crate::backend::roll_call::report::ReportedHold;
    use crate::util::owner_id::{Mark, OwnerId, marked};

    const NOW: Timestamp = Timestamp::from_nanos(100_000_000_000);

    /// The evidence on one lock. The survey's own client is called `own`.
    #[derive(Default)]
    struct Case {
        lock: KnownLock,
        reported: Reported,
        doubted_before: Timestamp,
        hides_resting: bool,
    }

    fn owner(client: &str) -> Arc<str> {
        static IDS: LazyLock<HashMap<&str, OwnerId>> =
            LazyLock::new(|| ["own", "web", "api"].map(|it| (it, OwnerId::first())).into());
        format!("{client}/{}", IDS[client]).into()
    }

    fn seen(owner: impl Into<Arc<str>>) -> KnownHolder {
        KnownHolder::new(owner.into(), Duration::from_secs(30), NOW)
    }

    fn holder(client: &str) -> KnownHolder {
        seen(owner(client))
    }

    fn reader(client: &str) -> KnownHolder {
        seen(format!("{}+0", owner(client)))
    }

    fn with_mark(client: &str, mark: Mark) -> KnownHolder {
        seen(marked(&owner(client), mark))
    }

    fn silent(mut holder: KnownHolder) -> KnownHolder {
        holder.missed = Some((Timestamp::ZERO, 2));
        holder
    }

    fn long(mut holder: KnownHolder) -> KnownHolder {
        let hold = ReportedHold {
            key: "key".into(),
            owner: Arc::clone(&holder.owner),
            name: None,
            age: Duration::from_secs(60),
            usual: Some(Duration::from_secs(1)),
            is_long: true,
            is_failing: false,
            is_term: false,
        };
        holder.note_report(hold, NOW);
        holder
    }

    /// A look has found these `holders`, and an empty queue.
    fn stored<const N: usize>(holders: [KnownHolder; N]) -> Case {
        let (holders, queue_length) = (holders.into(), Some(0));
        Case {
            lock: KnownLock { holders, queue_length, ..KnownLock::default() },
            ..Case::default()
        }
    }

    impl Case {
        fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
            change(&mut self);
            self
        }

        fn ours(self, holder: KnownHolder) -> Self {
            self.with(|it| it.reported.ours.push(holder))
        }

        fn lost(self, client: &str) -> Self {
            self.with(|it| it.reported.unstored.push(holder(client)))
        }

        fn released(self) -> Self {
            self.with(|it| it.lock.is_between_holders = true)
        }

        fn queued(mut self, client: &str) -> Self {
            self.lock.queue.push((holder(client).holder(&"key".into(), NOW).owner().clone(), NOW));
            self.lock.queue_length = Some(self.lock.queue.len());
            self
        }

        fn waits(self, client: &str, callers: usize, seconds: u64) -> Self {
            let (key, client, waited) = ("key".into(), owner(client), Duration::from_secs(seconds));
            let wait = ReportedWait { key, client, callers, waited, stands_by: false };
            self.with(|it| it.reported.waits.push(wait))
        }

        fn stands_by(self, client: &str) -> Self {
            self.waits(client, 1, 600).with(|it| it.reported.waits[0].stands_by = true)
        }

        fn said_to_hold(mut self, client: &str, holds: usize) -> Self {
            self.reported.holds.insert(client_of(&owner(client)), holds);
            self
        }

        fn times_out_behind(self, client: &str) -> Self {
            let (key, holder, length) = ("key".into(), owner(client), LONG_WAIT);
            self.with(|it| it.reported.timeouts.push(ReportedTimeouts { key, holder, length }))
        }

        fn judge(&self) -> Option<LockReport> {
            let Self { ref lock, ref reported, doubted_before, hides_resting } = *self;
            let (key, own) = (&"key".into(), client_of(&owner("own")).unwrap());
            judge(&Evidence { key, lock, reported, own, doubted_before, hides_resting, now: NOW })
        }
    }

    #[test]
    fn state_and_holders_follow_from_the_evidence() {
        let held = || stored([holder("web")]);
        let resting = || stored([with_mark("web", Mark::Resting)]);
        let long_held = || stored([long(holder("web"))]);
        let frozen = || stored([silent(holder("web"))]);
        let unlocking = held().released().with(|it| it.lock.is_unlocking = true);
        let unmarked = stored([holder("own")]).with(|it| it.hides_resting = true);
        // The evidence, the state, the holders, and a part of the explanation.
        for (case, state, holders, text) in [
            (held(), Held, "web", ""),
            (frozen(), Silent, "web", "web does not answer"),
            (long_held(), LongHold, "web", "for 60 s, and 1 s is usual"),
            (resting(), Resting, "web", "web has released it"),
            (stored([with_mark("web", Mark::Detached)]), Detached, "web", "web has detached"),
            (stored([seen("{}")]), Foreign, "", "not a distlock lock"),
            (stored([reader("api"), silent(reader("web"))]), Silent, "web api", "web does not"),
            // Our own client knows better than the store.
            (held().ours(holder("own")), Held, "own", ""),
            (stored([reader("web")]).ours(reader("own")), Held, "own web", ""),
            (stored([with_mark("own", Mark::Resting)]), Resting, "own", "own has released it"),
            (unmarked, Resting, "own", "own has released it"),
            // The store has lost a hold.
            (stored([]).lost("api"), NotRenewed, "api", "api still works under"),
            (held().lost("api"), NotRenewed, "web", "api still works under"),
            (frozen().lost("api"), Silent, "web", "web does not answer"),
            // Callers wait.
            (held().waits("api", 1, 9), Held, "web", ""),
            (held().waits("api", 1, 10), LongWait, "web", "has waited for 10 s"),
            (held().times_out_behind("web"), LongWait, "web", "have timed out for 10 s"),
            (held().times_out_behind("api"), Held, "web", ""),
            (frozen().waits("api", 1, 60), Silent, "web", "web does not answer"),
            (resting().waits("api", 1, 60), Resting, "web", "web has released it"),
            (long_held().stands_by("api"), Held, "web", "web is the leader"),
            // The next holder is not known yet.
            (held().released().waits("api", 1, 0), Held, "web", "has just left web"),
            (stored([holder("own")]).queued("api"), Held, "own", "has just left own"),
            (unlocking, Held, "web", "is being unlocked"),
        ] {
            let report = case.judge().unwrap();
            let names = report.holders.iter().filter_map(|it| it.holder.owner().instance());
            let explanation = report.explanation.as_deref().unwrap_or_default();

            assert_eq!((report.state, &*Vec::from_iter(names).join(" ")), (state, holders));
            assert!(explanation.contains(text), "{report:?}");
            assert_eq!(explanation.is_empty(), text.is_empty(), "{report:?}");
        }
    }

    #[test]
    fn lock_without_a_current_holder_or_a_live_waiter_is_free() {
        let doubted = || stored([holder("web")]).with(|it| it.doubted_before = Timestamp::NEVER);
        for case in [
            stored([]).waits("api", 1, 0),
            stored([holder("own")]),
            stored([holder("web")]).released().queued("api"),
            doubted(),
            doubted().waits("api", 1, 0),
        ] {
            let report = case.judge();

            assert!(report.is_none(), "{report:?}");
        }
    }

    #[test]
    fn count_of_callers_is_exact_only_if_every_waiter_has_reported_beside_the_same_holders() {
        let (held, read) = (|| stored([holder("web")]), || stored([reader("web")]));
        for (row, (case, callers)) in (1..).zip([
            (held(), Exactly(0)),
            (held().with(|it| it.lock.queue_length = None), AtLeast(0)),
            (held().queued("api").with(|it| it.lock.queue_length = Some(7)), AtLeast(7)),
            (held().queued("api").queued("api"), AtLeast(2)),
            (held().queued("api").waits("api", 5, 1).waits("own", 2, 1), Exactly(7)),
            (held().queued("api").stands_by("api"), Exactly(0)),
            // Our callers have left since the look.
            (held().queued("own"), Exactly(0)),
            (held().waits("web", 3, 1).said_to_hold("web", 1), Exactly(3)),
            // One of the three has become the holder.
            (held().waits("web", 3, 1), AtLeast(2)),
            (read().waits("api", 3, 1).said_to_hold("web", 1), Exactly(3)),
            (read().waits("api", 3, 1).said_to_hold("web", 2), AtLeast(3)),
        ]) {
            assert_eq!(case.judge().unwrap().callers, callers, "row {row}");
        }
    }
}
