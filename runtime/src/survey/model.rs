//! The only writer of what a survey knows. It sends no request and reads no clock.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::known::{Answers, Known, KnownLock, STALE_AFTER};
use super::known_holder::KnownHolder;
use super::observation::Observation;
use crate::client::inspect::MAX_LISTED;
use crate::client::pace::HOLDERS_IN_PAGE;
use crate::client::{LockHolder, LockOwner, LockStatus};
use crate::util::clock::Timestamp;
use crate::util::owner_id::{OwnerId, client_of};

impl Known {
    pub(super) fn apply(&mut self, observation: Observation, now: Timestamp) {
        self.note_contact(&observation, now);
        match observation {
            Observation::Page(page) => self.note_page(&page, now),
            Observation::EndOfSearch { begun_at } => {
                self.locks.retain(|_, lock| lock.search == self.search);
                self.marks.keep_those_of(self.search);
                self.unfinished.retain(|place| self.marks.has(place));
                (self.search, self.searched_at) = (self.search + 1, Some(begun_at));
            }
            Observation::Look { status, asked_at } => {
                self.note_look(&status, asked_at..=now);
                self.sample_doubted(&status);
                self.note_status(&status, now);
            }
            Observation::NoLock(key) => drop(self.locks.remove(&key)),
            Observation::Unfinished(ticks) => self.unfinished.extend(ticks),
            Observation::Answers(Some(answers)) => self.note_answers(answers, now),
            Observation::Answers(None) => self.cannot_call = None,
            Observation::EndOfRollCall { own } => {
                let Answers { called_at, reports, .. } = &self.answers;
                let is_missing = |client| client != own && !reports.clients.contains(&client);
                holders(&mut self.locks)
                    .filter(|seen| seen.expected_to_answer(*called_at).is_some_and(is_missing))
                    .for_each(|seen| seen.note_missed(*called_at));
            }
            Observation::VoidRollCall { refusal } => {
                self.note_answers(Answers::default(), now);
                self.cannot_call = refusal.map(|error| error.to_string());
                holders(&mut self.locks).for_each(|seen| seen.missed = None);
            }
            // A hold that the store has lost stays on a screen only through the look that found its key free.
            Observation::StartOfLooks { shown } => {
                self.looks.retain(|key, _| self.locks.contains_key(key) || shown.contains(key));
            }
            Observation::Unlocked { key, owner } => {
                self.locks.entry(key).and_modify(|it| it.holders.retain(|it| it.owner != owner));
            }
            Observation::SearchFailed(_) | Observation::EndOfRound { .. } => {}
        }
    }

    /// Records whether the store answers a monitor. The end of an outage puts all earlier reads in doubt.
    fn note_contact(&mut self, observation: &Observation, now: Timestamp) {
        let Some(contact) = &mut self.contact else { return };
        let (is_answer, is_failure) = match observation {
            Observation::Look { .. } | Observation::NoLock(_) => (true, false),
            Observation::Page(_) | Observation::EndOfSearch { .. } => {
                (contact.search_error, contact.cannot_list) = (None, None);
                (true, false)
            }
            Observation::SearchFailed(error) => {
                let is_refusal = !error.is_retryable() && contact.can_call;
                contact.cannot_list = is_refusal.then(|| error.to_string());
                contact.search_error = (!is_refusal).then(|| error.to_string());
                (false, !is_refusal)
            }
            Observation::EndOfRound { had_all, has_called, error } => {
                contact.rounds = contact.rounds.saturating_add((*had_all).into());
                contact.can_call |= has_called;
                contact.round_error = error.as_ref().map(ToString::to_string);
                // A round may have sent no request, so it stands for an answer only if there is no search.
                (contact.cannot_list.is_some(), error.is_some())
            }
            Observation::VoidRollCall { .. } => {
                contact.can_call = false;
                return;
            }
            _ => return,
        };
        let is_answer = is_answer && contact.error().is_none();
        if is_failure || (is_answer && contact.stale_for(now) > STALE_AFTER) {
            contact.failed_at = Some(now);
        }
        if is_answer {
            contact.answered_at = Some(now);
        }
        let is_over = contact.error().is_none() && contact.stale_for(now) <= STALE_AFTER;
        if let Some(failed_at) = contact.failed_at.take_if(|_| is_over) {
            (self.doubted_before, self.trust) = (failed_at, 0);
        }
    }

    /// Ends the doubt once a sample shows that the store has kept its locks, as after a short cut.
    fn sample_doubted(&mut self, status: &LockStatus) {
        let first = self.locks.get(status.key()).and_then(|lock| lock.holders.first());
        let Some(seen) = first.filter(|seen| seen.seen_at < self.doubted_before) else { return };
        let is_kept = status.holders().iter().any(|it| *it.shared_owner() == seen.owner);
        self.trust += if is_kept { 1 } else { -10 };
        if self.trust >= 20 {
            self.doubted_before = Timestamp::ZERO;
        }
    }

    fn note_page(&mut self, page: &[LockHolder], now: Timestamp) {
        let room = |most| if self.contact.is_some() { most } else { usize::MAX };
        let (most_locks, most_marks) = (room(MAX_LOCKS), room(MAX_MARKS));
        for holders in page.chunk_by(|one, other| one.key() == other.key()) {
            let (is_cut, is_full) =
                (holders.len() >= HOLDERS_IN_PAGE, self.locks.len() >= most_locks);
            match self.marks.note(&holders[0], most_marks, self.search, now) {
                Some(true) => {}
                Some(false) => self.truncated_search = Some(self.search),
                None => match self.locks.get_mut(holders[0].key()) {
                    // A look names more of them.
                    Some(lock) if is_cut => lock.search = self.search,
                    None if is_full => self.truncated_search = Some(self.search),
                    _ => self.note_holders(holders, now).is_cut = is_cut,
                },
            }
        }
    }

    fn note_look(&mut self, status: &LockStatus, during: RangeInclusive<Timestamp>) {
        // A list that was cut does not show who is missing.
        if status.holders().len() < MAX_LISTED {
            let owners = status.holders().iter().map(LockHolder::owner).cloned().collect();
            self.looks.insert(status.key().into(), (during, owners));
        } else {
            self.looks.remove(status.key());
        }
    }

    fn note_status(&mut self, status: &LockStatus, now: Timestamp) {
        let Some(first) = status.holders().first() else {
            match self.locks.get_mut(status.key()).filter(|_| !status.waiting().is_empty()) {
                Some(lock) => (lock.is_between_holders, lock.is_unlocking) = (true, false),
                None => drop(self.locks.remove(status.key())),
            }
            return;
        };
        if self.marks.note(first, usize::MAX, self.search, now).is_some() {
            self.locks.remove(status.key());
            return;
        }
        let lock = self.note_holders(status.holders(), now);
        let before: HashMap<_, _> = lock.queue.drain(..).collect();
        let since = |owner: &LockOwner| (owner.clone(), before.get(owner).copied().unwrap_or(now));
        lock.queue = status.waiting().iter().map(since).collect();
        lock.queue_length = status.waiting_total();
        lock.is_cut = status.holders().len() >= MAX_LISTED;
        lock.looked_at = now;
    }

    /// `holders` are all those of one key.
    fn note_holders(&mut self, holders: &[LockHolder], now: Timestamp) -> &mut KnownLock {
        let lock = self.locks.entry(Arc::clone(holders[0].shared_key())).or_default();
        let is_temporary =
            |it: &LockHolder| OwnerId::of(it.shared_owner()).is_some_and(OwnerId::is_unlocking);
        let is_unlocking = holders.iter().all(is_temporary);
        (lock.search, lock.is_between_holders, lock.is_unlocking) =
            (self.search, is_unlocking, is_unlocking);
        // The temporary owner of an unlock stands in only if no former holder is known.
        if is_unlocking && !lock.holders.is_empty() {
            return lock;
        }
        let mut before: HashMap<_, _> =
            lock.holders.drain(..).map(|seen| (Arc::clone(&seen.owner), seen)).collect();
        for holder in holders.iter().filter(|it| is_unlocking || !is_temporary(it)) {
            let (owner, remaining) = (holder.shared_owner(), holder.remaining());
            let mut seen = before.remove(owner).unwrap_or_else(|| {
                leave_queue(lock, owner);
                let mut seen = KnownHolder::new(Arc::clone(owner), remaining, now);
                note_report(&mut seen, &self.answers);
                seen
            });
            seen.note_remaining(remaining, now);
            lock.holders.push(seen);
        }
        lock
    }

    fn note_answers(&mut self, answers: Answers, now: Timestamp) {
        let (holds, during) = (answers.reports.holds.iter(), answers.called_at..=now);
        let unstored = holds.filter(|hold| self.is_lost(hold, &during));
        self.unstored = unstored.map(|hold| (Arc::clone(&hold.key), hold.clone())).collect();
        for seen in holders(&mut self.locks) {
            note_report(seen, &answers);
            if seen.client().is_some_and(|client| answers.reports.clients.contains(&client)) {
                seen.missed = None;
            }
        }
        (self.answers, self.cannot_call) = (answers, None);
    }
}

fn note_report(seen: &mut KnownHolder, answers: &Answers) {
    if let Some(index) = answers.owners.get(&seen.owner) {
        seen.note_report(answers.reports.holds[*index].clone(), answers.called_at);
    }
}

fn holders(locks: &mut HashMap<Arc<str>, KnownLock>) -> impl Iterator<Item = &mut KnownHolder> {
    locks.values_mut().flat_map(|lock| &mut lock.holders)
}

/// Takes the caller that has become the holder `owner` out of the queue, which a search does not read again.
fn leave_queue(lock: &mut KnownLock, owner: &str) {
    let Some(client) = client_of(owner) else { return };
    let is_its = |(queued, _): &(LockOwner, _)| client_of(queued.as_str()) == Some(client);
    if let Some(place) = lock.queue.iter().position(is_its) {
        lock.queue.remove(place);
        lock.queue_length = lock.queue_length.map(|length| length.saturating_sub(1));
    }
}

/// How many keys a monitor keeps. A lock takes about 500 bytes, and a mark 300. A daily job has up to six marks.
pub(super) const MAX_LOCKS: usize = 50_000;
pub(super) const MAX_MARKS: usize = 200_000;
