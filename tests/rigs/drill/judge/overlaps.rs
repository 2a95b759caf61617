//! Finds critical sections that ran together, and decides whether a lock that the store lost explains that.

use super::{Judge, SLACK};
use crate::clock::{Moment, between, nanos};
use crate::critical_sections::{Body, Loss, lowest};
use crate::fault::Kind;
use crate::plan::LEASE;

impl Judge {
    /// Counts the bodies that were running at `began`, the start of one of them.
    pub(super) fn count_at(&mut self, number: u32, began: Moment) {
        let Some(key) = self.keys.get(&number) else { return };
        let inside = key.bodies.iter().filter(|body| {
            body.present.is_some_and(|since| since == began || since < began && body.seen > began)
        });
        let inside: Vec<_> = inside.cloned().collect();
        let Some(room) = lowest(&inside) else { return };
        let mut kind = self.period;
        if !room.is_enough_for(inside.len()) {
            match self.loss_that_explains(number, &inside, began) {
                Some(loss) => {
                    kind = Some(loss.kind);
                    self.outlive(number, &inside, began, loss);
                }
                None => {
                    let calls: Vec<_> = inside
                        .iter()
                        .map(|body| format!("{} ({})", body.call, body.room))
                        .collect();
                    self.find(
                        began,
                        &format!(
                            "{} bodies at once on key {number}, which has room for {room}: {}",
                            inside.len(),
                            calls.join(", ")
                        ),
                    );
                }
            }
        }
        let most = self.tallies.entry(kind).or_default().at_once.entry(room).or_default();
        *most = (*most).max(inside.len());
    }

    /// The store's latest loss of locks, if losses explain why too many bodies ran. They do if the
    /// holders from before a loss and the holders from after it each keep to their limit.
    fn loss_that_explains(&self, number: u32, inside: &[Body], at: Moment) -> Option<Loss> {
        let between = |one: &Body, other: &Body| self.loss_between(number, one, other, at);
        let is_explained = inside.iter().all(|body| {
            let is_together =
                |other: &&Body| other.call == body.call || between(body, other).is_none();
            let together = inside.iter().filter(is_together);
            let together: Vec<_> = together.cloned().collect();
            lowest(&together).is_none_or(|room| room.is_enough_for(together.len()))
        });
        let pairs = inside.iter().flat_map(|one| inside.iter().map(move |other| (one, other)));
        let losses = pairs.filter_map(|(one, other)| between(one, other));
        losses.max_by_key(|loss| loss.when.from).filter(|_| is_explained)
    }

    /// The loss by the store that explains why two bodies were at work at `at`.
    fn loss_between(&self, number: u32, one: &Body, other: &Body, at: Moment) -> Option<Loss> {
        let began = one.present.max(other.present)?;
        let found = self.losses.iter().rev().find(|loss| {
            let of_key = loss.key.is_none_or(|key| key == number);
            let held = |body: &Body| body.hold_since <= loss.when.to;
            of_key
                && loss.when.from <= began
                && (held(one) || held(other))
                && at <= loss.when.to + nanos(LEASE)
        });
        found.copied()
    }

    /// Marks the bodies that began before `loss` as overlapping with newer holders from `since` on.
    fn outlive(&mut self, number: u32, inside: &[Body], since: Moment, loss: Loss) {
        let Some(key) = self.keys.get_mut(&number) else { return };
        for body in inside {
            if body.present.is_some_and(|present| present < loss.when.from)
                && let Some(body) = key.body(body.call)
            {
                let (since, kind) = *body.outlived.get_or_insert((since, loss.kind));
                let seen = body.seen;
                let tally = self.tallies.entry(Some(kind)).or_default();
                tally.overlap = tally.overlap.max(between(since, seen));
            }
        }
    }

    /// A holder whose lock the store has lost learns of it at its next renewal; if other faults keep
    /// the renewal from the store, by its deadline.
    pub(super) fn check_told(&mut self, number: u32, body: &Body, at: Moment) {
        let late = self.losses.iter().rev().find(|loss| {
            let held = body.present.is_some_and(|present| present < loss.when.from);
            let of_key = loss.key.is_none_or(|key| key == number);
            let alone = !self.faults.iter().any(|(kind, when)| {
                *kind != loss.kind && when.from < at && loss.when.from < when.to
            });
            let alone = alone && loss.kind != Kind::RestartEmpty;
            let limit = if alone { LEASE / 3 + SLACK } else { LEASE };
            // A failover may lose any lock, but keeps those that were replicated.
            held && of_key && loss.kind.loses_locks() && at > loss.when.to + nanos(limit)
        });
        if let Some(loss) = late.copied() {
            self.find(
                at,
                &format!(
                    "call {} on key {number} works on {:?} after {} took its lock",
                    body.call,
                    between(loss.when.to, at),
                    loss.kind.word()
                ),
            );
        }
    }
}
