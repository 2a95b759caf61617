//! What a seed turns on, and the times that it draws.
//!
//! Each seed mixes only a few features and faults. With all of them at even odds, each would mostly
//! keep the others from getting deep.

use std::cell::RefCell;
use std::time::Duration;

use crate::Run;
use crate::faults::Fault;

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) features: Vec<Feature>,
    pub(crate) faults: Vec<Fault>,
    /// One message in so many meets a fault.
    pub(crate) messages_per_fault: u32,
    pub(crate) most_faults: u32,
    pub(crate) processes: usize,
    /// How many users each process has.
    pub(crate) users: usize,
    pub(crate) keys: usize,
    /// The leases in use, the shortest first.
    pub(crate) leases: Vec<Duration>,
    pub(crate) claim: Duration,
    pub(crate) handoff: (u32, Duration),
    /// The longest time that a message takes without a fault.
    pub(crate) latency: Duration,
    /// The usual limit of a sleep. Short ones make many hand-overs, long ones many renewals.
    pub(crate) pace: Duration,
    /// How long a *sale* takes at least, if the plan has any: a call with a name of its own.
    pub(crate) usual: Option<Duration>,
    /// Whether the clients' clocks lag behind the store's, by just less than they allow for.
    pub(crate) has_drift: bool,
    /// Whether the clients renew after each tenth of a lease, as `distlock run` does.
    pub(crate) renews_often: bool,
    /// Whether the clients have the option `early_confirm`.
    pub(crate) confirms_early: bool,
    /// Whether the store sends no notifications.
    pub(crate) polls: bool,
    /// Whether the store [restarts](crate::restarts), besides the other faults.
    pub(crate) restarts: bool,
    /// Whether the job, if there is one, has `until_done`.
    pub(crate) is_until_done: bool,
}

/// A part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feature {
    Background,
    Detach,
    Drops,
    Extend,
    Fencing,
    ForceUnlock,
    /// Calls for keys that no other call uses.
    FreeKeys,
    Jobs,
    Leaders,
    Limited,
    MaxHold,
    MaxWaiters,
    MinHold,
    Nesting,
    /// For a while, calls arrive faster than they are served.
    Overload,
    SeveralKeys,
    Shared,
    Shutdown,
    Signal,
    SingleTries,
    /// The memory store takes only a few acquires at a time, as the databases do.
    Slots,
    /// Bodies spawn tasks, use `finish`, and pass guards on. It includes nested calls.
    Tasks,
}

/// The one source of chance.
pub(crate) struct Dice(RefCell<fastrand::Rng>);

impl Plan {
    pub(crate) fn draw(run: &Run, dice: &Dice) -> Self {
        use Feature::*;
        let (seed, confirms_early) = (run.seed, run.confirms_early());
        let all = [
            Background,
            Detach,
            Drops,
            Extend,
            Fencing,
            ForceUnlock,
            FreeKeys,
            Jobs,
            Leaders,
            Limited,
            MaxHold,
            MaxWaiters,
            MinHold,
            Nesting,
            Overload,
            SeveralKeys,
            Shared,
            Shutdown,
            Signal,
            SingleTries,
            Slots,
            Tasks,
        ];
        let odds = dice.pick(&[2, 3, 5]);
        let features: Vec<_> = all.into_iter().filter(|_| dice.one_in(odds)).collect();
        // Only `distlock run` renews often, and it never extends a lease.
        let renews_often = seed % 7 == 4 && !features.contains(&Extend);
        let has_faults = dice.one_in(2);
        let faults = Fault::ALL.into_iter().filter(|_| has_faults && dice.one_in(3)).collect();
        let lease = || ms(dice.pick(&[100, 300, 1_000, 1_000, 3_000, 10_000, 30_000, 90_000]));
        let mut leases: Vec<_> = (0..dice.pick(&[1, 2, 2, 3])).map(|_| lease()).collect();
        leases.sort();
        if let Some(long) = long_lease(seed) {
            leases.pop();
            leases.push(long);
        }
        let claim = ms(dice.pick(&[50, 500, 500, 500, 2_000]));
        // The manual asks for a lease of ten round trips. A claim needs four.
        let latency = ms(dice.pick(&[0, 1, 1, 2, 5, 25, 50])).min(leases[0] / 20).min(claim / 8);
        let plan = Self {
            features,
            faults,
            messages_per_fault: dice.pick(&[8, 30, 100]),
            most_faults: dice.pick(&[1, 3, 6, 20]),
            processes: dice.pick(&[1, 2, 2, 3, 3]),
            users: dice.pick(&[1, 2, 3, 5]),
            keys: dice.pick(&[1, 1, 2, 3]),
            pace: ms(dice.pick(&[5, 50, 500, 3_000, 12_000])).min(leases[0] * 3),
            leases,
            claim,
            handoff: dice.pick(&[(1024, ms(20)), (1024, ms(20)), (3, ms(500)), (0, ms(0))]),
            latency: ms(latency.as_millis() as u64),
            usual: None,
            has_drift: dice.one_in(4),
            renews_often,
            confirms_early,
            polls: run.polls(),
            restarts: run.restarts(),
            is_until_done: seed % 3 == 1,
        };
        if seed % 20 == 9 {
            return plan.with_waiters_behind_min_hold();
        }
        if seed % 20 == 7 {
            return plan.with_sales();
        }
        if confirms_early && seed.is_multiple_of(2) { plan.with_quick_hand_overs() } else { plan }
    }

    /// The cover of a function that is cut off follows from the median length, which is short for random calls.
    fn with_sales(mut self) -> Self {
        use Feature::*;
        self.features.retain(|it| ![Drops, Fencing, Limited, Shared, Tasks].contains(it));
        self.features.push(Drops);
        Self { usual: Some(self.pace / 2), ..self }
    }

    /// An early confirmation decides a hand-over only if the lock is exclusive, and is released soon. And
    /// a wrong deadline shows only if the reply takes longer than the margin for drift, a hundredth of the
    /// lease.
    fn with_quick_hand_overs(mut self) -> Self {
        use Feature::*;
        self.features.retain(|it| ![Detach, Limited, MinHold, Shared, SingleTries].contains(it));
        Self {
            processes: 3,
            users: 3,
            keys: 1,
            leases: vec![ms(2_000), ms(2_500)],
            claim: ms(500),
            handoff: (0, ms(0)),
            latency: ms(60),
            pace: ms(100),
            ..self
        }
    }

    /// A local waiter could inherit a lock during `min_hold` only if the work is short, and both ask for the
    /// same lease. And a crash tests `min_hold` only if the lease is shorter.
    fn with_waiters_behind_min_hold(mut self) -> Self {
        use Feature::*;
        self.features.retain(|it| ![Limited, MinHold, Shared, SingleTries].contains(it));
        self.features.push(MinHold);
        let (leases, handoff) = (vec![ms(1_000)], (3, ms(500)));
        Self { users: 5, keys: 1, leases, handoff, latency: ms(1), pace: ms(5), ..self }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// The lease of minutes or more, if the plan has one.
    pub(crate) fn long_lease(&self) -> Option<Duration> {
        self.leases.last().copied().filter(|lease| *lease >= TEN_MINUTES)
    }

    /// The time within which all users must have finished.
    pub(crate) fn longest_run(&self) -> Duration {
        HOUR.max(self.longest_lease() * 6)
    }

    /// Whether a process makes no call beside that of its one user, apart from those in bodies.
    pub(crate) fn has_lone_users(&self) -> bool {
        self.users == 1 && !self.has(Feature::Overload)
    }

    /// Whether bodies make further calls.
    pub(crate) fn has_nesting(&self) -> bool {
        self.has(Feature::Nesting) || self.has(Feature::Tasks)
    }

    /// How long the clients may take, without a fault, to act on a change: they may have to connect
    /// first, and wait 50 ms for a try of their own.
    pub(crate) fn grace(&self) -> Duration {
        self.latency * 16 + ms(100)
    }

    /// For how long after its end a fault may still fail a call, or cost a lock.
    ///
    /// A client needs its `response_timeout` to give a connection up, and its `connect_timeout` for an
    /// attempt that has begun during the fault. It then backs off, connects, and asks again.
    pub(crate) fn recovery(&self) -> Duration {
        RESPONSE_TIMEOUT + CONNECT_TIMEOUT + LONGEST_BACKOFF + self.grace()
    }

    /// How much later than with a notification a waiter may find that its turn has come.
    pub(crate) fn longest_poll(&self) -> Duration {
        if self.polls { ms(500) } else { Duration::ZERO }
    }

    /// The longest `min_hold`, and the longest time for which a lock is detached.
    pub(crate) fn longest_rest(&self) -> Duration {
        self.pace * 2 + ms(3_000)
    }

    /// The longest time for which a request may ask.
    pub(crate) fn longest_lease(&self) -> Duration {
        self.leases.iter().copied().fold(self.longest_rest().max(self.claim * 2), Duration::max)
    }

    pub(crate) fn on_client_clock(&self, time: Duration) -> Duration {
        if self.has_drift { time * 991 / 1_000 } else { time }
    }

    pub(crate) fn on_store_clock(&self, time: Duration) -> Duration {
        if self.has_drift { time * 1_000 / 991 } else { time }
    }

    /// A time of at most `limit`, mostly within a message's delay of a threshold in the library.
    pub(crate) fn time(&self, dice: &Dice, limit: Duration) -> Duration {
        let lease = dice.pick(&self.leases);
        let fixed = [0, 0, 1, 2, 10, 40, 50, 100, 1_000, 2_000, 5_000].map(ms);
        let of_plan = [self.handoff.1, self.claim, self.latency * 2, limit];
        let of_lease = [lease / 100, lease / 3, lease / 2, lease * 2 / 3, lease, lease * 2];
        let mut thresholds = [&fixed[..], &of_plan, &of_lease].concat();
        thresholds.retain(|threshold| *threshold <= limit);
        if dice.one_in(4) {
            return dice.up_to(limit);
        }
        let spread = self.latency * 2 + ms(1);
        (dice.pick(&thresholds) + dice.up_to(spread * 2)).saturating_sub(spread).min(limit)
    }
}

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(RefCell::new(fastrand::Rng::with_seed(seed)))
    }

    pub(crate) fn number(&self) -> u64 {
        self.0.borrow_mut().u64(..)
    }

    pub(crate) fn below(&self, limit: usize) -> usize {
        self.0.borrow_mut().u64(..limit as u64) as usize
    }

    pub(crate) fn one_in(&self, odds: u32) -> bool {
        self.below(odds as usize) == 0
    }

    pub(crate) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Whole milliseconds, as tokio's timers have them.
    pub(crate) fn up_to(&self, limit: Duration) -> Duration {
        ms(self.0.borrow_mut().u64(..=limit.as_millis() as u64))
    }
}

/// One seed in ten has a long lease. The seed's number decides that, so that the quick tests never have
/// to play an hour.
fn long_lease(seed: u64) -> Option<Duration> {
    (seed % 10 == 3).then_some(if seed % 100 == 53 { HOUR } else { TEN_MINUTES })
}

/// The clients' defaults.
const CONNECT_TIMEOUT: Duration = ms(1_000);
const RESPONSE_TIMEOUT: Duration = ms(1_000);

/// The longest pause before a failed request is repeated, however long the lease is.
const LONGEST_BACKOFF: Duration = ms(1_500);

const TEN_MINUTES: Duration = Duration::from_mins(10);
const HOUR: Duration = Duration::from_hours(1);

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
