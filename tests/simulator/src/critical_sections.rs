//! The rules for bodies, judged from outside of the library.
//!
//! The simulator keeps its own record of which code is inside which lock, as `guards.md` describes
//! it, and compares that with the store and with the bodies that really run.
//!
//! The rule for nested calls is the user's: two bodies on one exclusive key never run together, unless
//! one descends from the other. It must not depend on which call the library makes a nested call wait in.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use distlock::{HeldLock, LockClient, LockKey};

use crate::judge::Rule;
use crate::settling::{self, Landing};
use crate::tasks::Thread;
use crate::world::sim;

/// A call's turn at one key. It lasts until the call and all work that keeps its place have ended.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) process: usize,
    pub(crate) key: &'static str,
    /// When its call was made.
    pub(crate) made_at: Duration,
    /// How many holders it allows.
    limit: u32,
    /// The turn that a nested call enters.
    outer: Option<Link>,
    /// A nested call keeps the lock of the outermost one.
    pub(crate) first: Option<Rc<Self>>,
    /// For an outermost call that has begun: when `max_hold` ends its hold, with the margin for drift.
    pub(crate) max_hold_ends: Cell<Option<Duration>>,
    /// The owners that it may run under, once it has begun. A body is told only that of its first key.
    pub(crate) owners: RefCell<Vec<Arc<str>>>,
    /// Whether the store has lost its lock, which lets others in.
    pub(crate) is_ousted: Cell<bool>,
    /// Whether its body runs on after a loss.
    pub(crate) signals: Cell<bool>,
    has_met_a_rival: Cell<bool>,
    /// How many keys its call has.
    key_count: usize,
    /// Of the statements that its function must wait for.
    landing: Cell<Landing>,
}

/// The locks around some code, the innermost one last. It keeps none of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain {
    links: Vec<Link>,
    /// How many steps have led to this code.
    pub(crate) depth: u8,
    /// Whether the code runs under `LockScope::instrument`.
    pub(crate) is_helper: bool,
}

#[derive(Clone, Debug)]
struct Link {
    key: &'static str,
    limit: u32,
    signals: bool,
    turn: Weak<Turn>,
    /// The turn that acquired the lock.
    first: Weak<Turn>,
    /// `turn` and all turns that it descends from, whether or not they have ended.
    lineage: Vec<Weak<Turn>>,
}

/// A local variable of a body, which must be dropped inside its locks.
pub(crate) struct Local<'a> {
    pub(crate) client: &'a LockClient,
    pub(crate) held: &'a HeldLock,
    pub(crate) is_in_helper: bool,
}

impl Turn {
    /// The turn that a call inside of `chain` asks for, at one of its `key_count` keys.
    pub(crate) fn new(
        process: usize,
        key: &'static str,
        key_count: usize,
        limit: u32,
        chain: &Chain,
    ) -> Rc<Self> {
        let outer = chain.find(key).cloned();
        let turn = Rc::new(Self {
            process,
            key,
            made_at: sim().now(),
            limit: outer.as_ref().map_or(limit, |outer| outer.limit),
            first: outer.as_ref().and_then(|outer| outer.first.upgrade()),
            max_hold_ends: Cell::new(None),
            outer,
            owners: RefCell::default(),
            is_ousted: Cell::new(false),
            signals: Cell::new(false),
            has_met_a_rival: Cell::new(false),
            key_count,
            landing: Cell::new(sim().judge.borrow_mut().key(key).landing),
        });
        for rival in turn.rivals() {
            rival.has_met_a_rival.set(true);
            turn.has_met_a_rival.set(true);
        }
        sim().judge.borrow_mut().key(key).turns.push(Rc::downgrade(&turn));
        turn
    }

    pub(crate) fn is_reentry(&self) -> bool {
        self.outer.is_some()
    }

    /// Whether it re-enters a lock that `held` knows to be lost, which only `signal` on both calls allows.
    pub(crate) fn begins_after_a_loss(&self, held: &HeldLock) -> bool {
        self.signals.get() && self.outer.as_ref().is_some_and(|it| it.signals) && held.is_lost()
    }

    /// Whether its call may have to wait for it. A nested call waits only for its [`rivals`](Self::rivals),
    /// and after a function was cut off.
    pub(crate) fn may_wait(&self) -> bool {
        let settles = self.made_at < sim().judge.borrow_mut().key(self.key).nested_wait_until;
        !self.is_reentry() || self.limit != u32::MAX && (self.has_met_a_rival.get() || settles)
    }

    pub(crate) fn has_begun(&self) -> bool {
        !self.owners.borrow().is_empty()
    }

    /// Takes note that a function of `process` was cut off under this key, with a statement in flight.
    ///
    /// A nested call may have entered this key already, and wait only for its other keys. It would have
    /// begun beside that function, so it need not wait for the statement either.
    pub(crate) fn see_statement(&self, process: usize, landing: Landing) {
        let may_have_entered = self.is_reentry()
            && self.process == process
            && self.key_count > 1
            && !self.rivals().iter().any(|rival| rival.has_begun());
        if !may_have_entered {
            self.landing.set(self.landing.get().max(landing));
        }
    }

    /// Counts the bodies, now that this one begins under `held`.
    pub(crate) fn begin(&self, held: &HeldLock) {
        let (sim, key) = (sim(), self.key);
        sim.look_into(Thread::callers(self.process));
        self.owners.replace(if held.key() == key {
            vec![held.owner().into()]
        } else {
            sim.judge.borrow().owners(self.process, key).cloned().collect()
        });
        if !self.begins_after_a_loss(held) {
            expect_in_store(key, &self.owners.borrow());
            sim.restarts.expect_no_earlier_holder(self.process, key, &self.owners.borrow());
            let Landing { for_holders, for_nested_calls } = self.landing.get();
            let lands_at = if self.is_reentry() { for_nested_calls } else { for_holders };
            settling::expect_no_statement(key, lands_at);
        }
        sim.judge.borrow_mut().check(&sim);
        let counts = |turn: &Self| turn.has_begun() && (turn.is_reentry() || !turn.is_ousted.get());
        let others = self.rivals().into_iter().filter(|rival| counts(rival)).count();
        let limit = if self.is_reentry() && self.limit != u32::MAX { 1 } else { self.limit };
        sim.require(!counts(self) || others < limit as usize, Rule::Limit, || {
            format!("a body begins under {key} beside {others} more: {self:?}")
        });
    }

    /// The turns that this one must take turns with. For a nested call, those are all other nested
    /// calls in its hold, except for its ancestors. It has no descendants until its body begins.
    fn rivals(&self) -> Vec<Rc<Self>> {
        let hold = |turn: &Self| turn.outer.as_ref().map(|outer| outer.first.as_ptr());
        let ancestors = self.outer.as_ref().map_or(&[][..], |outer| &outer.lineage);
        let mut turns = sim().judge.borrow_mut().key(self.key).living_turns();
        turns.retain(|turn| !std::ptr::eq(&**turn, self) && hold(turn) == hold(self));
        turns.retain(|turn| ancestors.iter().all(|it| it.as_ptr() != Rc::as_ptr(turn)));
        turns
    }
}

/// A body is about to run: the store must have one of `owners`, unless it was taken on purpose.
pub(crate) fn expect_in_store(key: &str, owners: &[Arc<str>]) {
    let sim = sim();
    let mut judge = sim.judge.borrow_mut();
    let has_it =
        owners.iter().any(|it| judge.is_taken(it) || judge.key(key).end_of(it) > sim.now());
    sim.require(has_it, Rule::Body, || format!("a body of {owners:?} runs without {key}"));
}

impl Chain {
    /// The chain of a body that has `turns`, and is polled inside of this one.
    pub(crate) fn with(&self, turns: &[Rc<Turn>]) -> Self {
        let mut chain = self.deeper();
        for turn in turns {
            let (key, limit, own) = (turn.key, turn.limit, Rc::downgrade(turn));
            // The scope of a guard changes nothing for code that is inside of it already.
            if chain.links.iter().any(|link| link.turn.ptr_eq(&own)) {
                continue;
            }
            let mut lineage = turn.outer.as_ref().map_or_else(Vec::new, |it| it.lineage.clone());
            lineage.push(own.clone());
            let (first, signals) = (lineage[0].clone(), turn.signals.get());
            chain.links.push(Link { key, limit, signals, turn: own, first, lineage });
        }
        chain
    }

    pub(crate) fn deeper(&self) -> Self {
        Self { depth: self.depth + 1, ..self.clone() }
    }

    /// The chain of a task that is spawned from this one.
    pub(crate) fn of_task(&self) -> Self {
        Self { depth: self.depth, ..Self::default() }
    }

    /// How many holders the lock of `key` allows, if the code is inside of it.
    pub(crate) fn limit_of(&self, key: &str) -> Option<u32> {
        self.find(key).map(|link| link.limit)
    }

    /// Whether a call on `key` that allows `limit` holders may inherit `signal`.
    pub(crate) fn passes_on_signal(&self, key: &str, limit: u32) -> bool {
        let caller_of_semaphore = self.links.last().filter(|_| limit != 1 && limit != u32::MAX);
        self.find(key).or(caller_of_semaphore).is_some_and(|link| link.signals)
    }

    /// The keys of the exclusive locks around the code.
    pub(crate) fn exclusive_keys(&self) -> Vec<&'static str> {
        let keys = self.links.iter().filter(|link| link.limit == 1).map(|link| link.key);
        keys.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// What a helper task keeps: the locks, but not the turns of nested calls.
    pub(crate) fn locks(&self) -> Vec<Rc<Turn>> {
        self.links.iter().filter_map(|link| link.first.upgrade()).collect()
    }

    /// What the work of `finish` keeps.
    pub(crate) fn turns(&self) -> Vec<Rc<Turn>> {
        self.links.iter().filter_map(|link| link.turn.upgrade()).collect()
    }

    fn find(&self, key: &str) -> Option<&Link> {
        self.links.iter().rev().find(|link| link.key == key)
    }
}

impl Drop for Local<'_> {
    fn drop(&mut self) {
        let (key, owner) = (self.held.key(), self.held.owner());
        let (is_inside, fault) = match self.held.check() {
            Ok(()) => {
                // A helper of a nested call may use the outer guard, and ends at the nested `max_hold`.
                let may_be_capped =
                    self.is_in_helper && sim().judge.borrow_mut().key(key).has_had_max_hold;
                let key = LockKey::literal(key.to_owned());
                (self.client.holds_shared(&key) || may_be_capped, "outside of its scope")
            }
            Err(error) => (!error.to_string().contains("released"), "after the release"),
        };
        sim().require(is_inside, Rule::Body, || format!("a local of {owner} is dropped {fault}"));
    }
}
