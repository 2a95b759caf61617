//! What a user expects after a function was cut off: nobody reads before its statement has taken effect.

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
    begun_at: Duration,
    /// Until when its locks were known to be valid.
    valid_until: Duration,
}

impl<'a> Statement<'a> {
    /// Begins the work of a function that has `keys`, and runs inside of the exclusive locks `around`.
    pub(crate) fn new(
        process: usize,
        keys: &[&'static str],
        around: Vec<&'static str>,
        held: &'a HeldLock,
    ) -> Self {
        let keys = keys.iter().copied().filter(|key| around.contains(key)).collect();
        Self { process, held, keys, around, begun_at: sim().now(), valid_until: Duration::ZERO }
    }

    /// Call this at each poll of the function.
    pub(crate) fn note_poll(&mut self) {
        self.valid_until = sim().now() + self.held.remaining();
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
        for key in &self.around {
            let (key, longest) = (judge.key(key), now + sim.plan.on_store_clock(LONGEST));
            key.kept_until = key.kept_until.max(longest);
            key.nested_wait_until = now + sim.plan.on_store_clock(LONGEST_FOR_AGE) + ms(1);
            key.dropped_calls[self.process] += 1;
        }
        // A lock that is lost protects nothing any more.
        if self.held.check().is_err_and(|error| error.kind() != LockErrorKind::ShutDown) {
            return;
        }
        let age = sim.plan.on_client_clock(now - self.begun_at);
        let lands_at = now + (age * 3).clamp(SHORTEST, LONGEST_FOR_AGE);
        let lands_at = lands_at.min(self.valid_until).saturating_sub(ms(1));
        let mut turns = Vec::new();
        for key in &self.keys {
            note!("a statement under {key} takes effect at {}", lands_at.as_millis());
            let key = judge.key(key);
            key.statement_until = key.statement_until.max(lands_at);
            turns.extend(key.living_turns());
        }
        drop(judge);
        turns.iter().for_each(|turn| turn.see_statement(self.process, lands_at));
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
const LONGEST_FOR_AGE: Duration = ms(2_000);
const LONGEST: Duration = ms(10_000);
