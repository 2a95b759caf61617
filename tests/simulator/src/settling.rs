//! What users expect after a function was cut off: nobody reads before its statement has taken effect, and
//! the key does not stay for much longer.

use std::time::Duration;

use distlock::{HeldLock, LockErrorKind};

use crate::judge::Rule;
use crate::plan::ms;
use crate::world::{note, sim, try_sim};

/// A statement that a function may have in flight. Dropping this means that the function was cut off.
pub(crate) struct Statement<'a> {
    process: usize,
    held: &'a HeldLock,
    /// The function's exclusive keys.
    keys: Vec<&'static str>,
    /// All exclusive keys around it, which a helper or the work of `finish` keeps as well.
    around: Vec<&'static str>,
    /// When the function's call was made.
    made_at: Duration,
    begun_at: Duration,
    /// Whether it is the function of a [sale](crate::sales). Others are promised only the shortest time.
    pub(crate) is_sale: bool,
    /// Whether the function has a semaphore or a read lock, and a shutdown cancels it. Its callers' keys must then stay.
    pub(crate) is_stoppable: bool,
    /// Until when its locks were known to be valid.
    valid_until: Duration,
}

/// Until when a statement of a function that was cut off may take effect.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Landing {
    pub(crate) for_holders: Duration,
    /// Nested calls are only promised to see the statement if no other cut has just kept them out.
    pub(crate) for_nested_calls: Duration,
}

impl<'a> Statement<'a> {
    /// Begins the work of a function that has `keys`, and runs inside of the exclusive locks `around`.
    pub(crate) fn new(
        process: usize,
        made_at: Duration,
        keys: &[&'static str],
        around: Vec<&'static str>,
        held: &'a HeldLock,
    ) -> Self {
        let keys = keys.iter().copied().filter(|key| around.contains(key)).collect();
        let (begun_at, valid_until) = (sim().now(), Duration::ZERO);
        let (is_sale, is_stoppable) = (false, false);
        Self { process, held, keys, around, made_at, begun_at, is_sale, is_stoppable, valid_until }
    }

    /// Call this at each poll of the function.
    pub(crate) fn note_poll(&mut self) {
        self.valid_until = sim().now() + sim().plan.on_client_clock(self.held.remaining());
    }

    /// The function has returned, so it has nothing in flight.
    pub(crate) fn complete(mut self) {
        self.keys.clear();
        self.around.clear();
    }
}

impl Drop for Statement<'_> {
    fn drop(&mut self) {
        let Some(sim) = try_sim().filter(|sim| sim.tasks.is_alive(self.process)) else { return };
        let (now, mut judge) = (sim.now(), sim.judge.borrow_mut());
        // A lock that is lost protects nothing any more.
        let is_lost = self.held.check().is_err_and(|error| error.kind() != LockErrorKind::ShutDown);
        let median = if self.is_sale { judge.sales[self.process].median() } else { Duration::ZERO };
        let rest = sim
            .plan
            .on_client_clock((median * 3 / 2).saturating_sub(now - self.begun_at).min(LONGEST));
        let after = |time: Duration| (now + time).min(self.valid_until).saturating_sub(ms(1));
        let mut landings = Vec::new();
        for name in self.keys.iter().filter(|_| !is_lost) {
            let key = judge.key(name);
            let is_first =
                key.nested_wait_until.is_zero() || key.nested_wait_until + SHORTEST < self.made_at;
            let landing = Landing {
                for_holders: after(rest.max(SHORTEST)),
                for_nested_calls: if is_first { after(SHORTEST) } else { Duration::ZERO },
            };
            note!("a statement under {name} takes effect at {landing:?}");
            key.landing = key.landing.max(landing);
            landings.extend(key.living_turns().into_iter().map(|turn| (turn, landing)));
        }
        let is_shut_down = self.held.check().is_err_and(|it| it.kind() == LockErrorKind::ShutDown);
        if self.is_stoppable && is_shut_down && sim.faults.has_spared(self.process) {
            for name in &self.around {
                let key = judge.key(name);
                let ends = key
                    .end_for(self.process)
                    .saturating_sub(sim.plan.grace() + sim.plan.longest_lease() / 100);
                if !key.has_had_max_hold {
                    let for_holders = (now + SHORTEST - ms(1)).min(ends);
                    let landing = Landing { for_holders, ..Landing::default() };
                    key.landing = key.landing.max(landing);
                    landings.extend(key.living_turns().into_iter().map(|turn| (turn, landing)));
                }
            }
        }
        // The random part is at most as long as the call, with the calls around it, has lasted.
        let random = now - judge.oldest_call(self.process).unwrap_or(now).min(self.made_at);
        let fixed = (judge.longest_hold(self.process, now) * 2).clamp(LONGEST_GUESS, LONGEST);
        for key in &self.around {
            let key = judge.key(key);
            key.kept_until = key.kept_until.max(now + sim.plan.on_store_clock(fixed + random));
            key.nested_wait_until = now + sim.plan.on_store_clock(LONGEST_GUESS) + ms(1);
            key.has_cut[self.process] = true;
            key.cuts += 1;
        }
        drop(judge);
        landings.iter().for_each(|(turn, landing)| turn.see_statement(self.process, *landing));
    }
}

impl Landing {
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            for_holders: self.for_holders.max(other.for_holders),
            for_nested_calls: self.for_nested_calls.max(other.for_nested_calls),
        }
    }
}

/// A function begins under the key `name`, and had to wait `until` a statement has taken effect.
/// Whoever takes or detaches a lock on purpose decides that by themselves.
pub(crate) fn expect_no_statement(name: &str, until: Duration) {
    let sim = sim();
    let mut judge = sim.judge.borrow_mut();
    let is_taken = judge.has_taken(Some(name));
    let key = judge.key(name);
    sim.require(until <= sim.now() || is_taken || key.was_detached, Rule::Settling, || {
        format!("a function begins under {name}, and a statement takes effect at {until:?}")
    });
}

// The times of the manual.
const SHORTEST: Duration = ms(100);
const LONGEST_GUESS: Duration = ms(2_000);
const LONGEST: Duration = ms(10_000);
