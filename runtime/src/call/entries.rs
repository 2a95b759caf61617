//! The locks that a body runs under, and their release.

use std::fmt;
use std::mem;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use smallvec::SmallVec;

use crate::error::LockError;
use crate::hold::Hold;
use crate::observe::attempt::HoldTimer;
use crate::options::{OnLost, Release, Settings};
use crate::scope::body::{self, BodyScope, Checked, Watch};
use crate::scope::held::HeldLock;
use crate::scope::{self, Frame, Frames, Inside, NestedPermit, nearest};
#[cfg(feature = "blocking")]
use crate::state::ClientState;

/// The locks that a body runs under: one entry for each key, or none if the body runs unlocked. A
/// hold is released when its last entry ends.
pub struct Entries {
    /// In the order of their keys.
    entries: SmallVec<[Entry; 1]>,
    /// The frame in which the body runs: the last entry's, which is nested in the frames of the
    /// other entries. Without an entry, the caller's frame.
    scope: Option<Arc<Frame>>,
    on_lost: OnLost,
    release: Release,
    strict: bool,
}

/// A call's share in a hold, which keeps the lock from being released. The body sees the lock
/// through a [`Frame`].
// Fields drop in order: a sibling gets the permit only when this entry is over.
struct Entry {
    hold: Arc<Hold>,
    /// `None` for the entry with which the hold began.
    permit: Option<NestedPermit>,
    /// Records the duration of the entry on drop.
    _timer: HoldTimer,
}

/// Holds whose last entry has ended, and which are yet to be released. Dropping this releases them
/// in the background.
pub(crate) struct Leaving {
    holds: SmallVec<[(Hold, Option<NestedPermit>); 1]>,
    outcome: Result<(), LockError>,
    strict: bool,
}

impl Entries {
    /// No entry, for a body that runs inside of `scope`.
    pub(crate) fn none(settings: &Settings, scope: Option<Arc<Frame>>) -> Self {
        let Settings { on_lost, release, strict, .. } = *settings;
        Self { entries: SmallVec::new(), scope, on_lost, release, strict }
    }

    /// The first entry into `hold`, which is new, made inside of `parent`.
    pub(crate) fn first(
        settings: &Settings,
        hold: Arc<Hold>,
        parent: Option<Arc<Frame>>,
        timer: HoldTimer,
    ) -> Self {
        let frame = Frame::first(&hold, settings, parent);
        Self::one(settings, Entry { hold, permit: None, _timer: timer }, frame)
    }

    /// One more entry into `hold`, by a nested call.
    pub(crate) fn nested(
        settings: &Settings,
        hold: Arc<Hold>,
        frame: Arc<Frame>,
        permit: NestedPermit,
    ) -> Self {
        Self::one(settings, Entry { hold, permit: Some(permit), _timer: HoldTimer::none() }, frame)
    }

    fn one(settings: &Settings, entry: Entry, frame: Arc<Frame>) -> Self {
        let Settings { on_lost, release, strict, .. } = *settings;
        Self { entries: SmallVec::from_buf([entry]), scope: Some(frame), on_lost, release, strict }
    }

    /// Takes the entries out once their body has ended.
    pub(crate) fn take(&mut self) -> Self {
        Self { entries: mem::take(&mut self.entries), scope: self.scope.take(), ..*self }
    }

    /// Adds the entry of one more key, which was made inside of these.
    pub(crate) fn add(&mut self, mut next: Self) {
        if let Some(entry) = next.entries.pop() {
            self.entries.push(entry);
        }
        debug_assert!(next.entries.is_empty(), "one key at a time");
        self.scope = next.scope;
    }

    /// The body's view of the lock.
    ///
    /// # Panics
    ///
    /// If there is no entry. For a body that may run unlocked, the macros call
    /// [`held_if_locked`](Self::held_if_locked).
    #[must_use]
    pub fn held(&self) -> HeldLock {
        self.held_if_locked().expect("a body that cannot run unlocked has an entry")
    }

    /// The body's view of the lock, or `None` if it runs unlocked.
    #[must_use]
    pub fn held_if_locked(&self) -> Option<HeldLock> {
        let innermost = self.scope.as_ref().filter(|_| !self.entries.is_empty())?;
        Some(HeldLock::new(Arc::clone(innermost), self.entries.len()))
    }

    /// The frame in which a body under these locks runs.
    pub(crate) fn scope(&self) -> Option<Arc<Frame>> {
        self.scope.clone()
    }

    /// Lets a body begin under these locks, see [`body::begin`].
    #[inline]
    pub(crate) fn begin(&self) -> Result<(), LockError> {
        body::begin(self.frames())
    }

    /// Reports that the body under these locks was dropped half-way.
    pub(crate) fn report_drop(&self) {
        body::report_drop(self.scope.as_ref(), self.entries.len());
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the body runs without a lock of its own.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Enters these locks for one poll of their body, see [`body::enter`].
    pub(crate) fn enter(&mut self) -> Result<Inside<'_>, LockError> {
        let checked = self.checked();
        body::enter(&mut self.scope, checked)
    }

    /// Like [`enter`](Self::enter), for locks that the current poll has checked already.
    pub(crate) fn enter_unchecked(&mut self) -> Inside<'_> {
        scope::enter(&mut self.scope)
    }

    /// Registers the task of the pending body to be woken when a lock ends. `watch` must not be
    /// used for other entries.
    pub(crate) fn watch(&self, watch: &mut Watch, cx: &mut Context<'_>) {
        watch.poll(nearest(self.scope.as_ref(), self.checked()), cx);
    }

    /// Runs `body` under these locks, without releasing them afterwards.
    pub(crate) fn check<F>(&self, body: F) -> Checked<F> {
        Checked::new(body, BodyScope::of_call(self.scope(), self.entries.len(), self.on_lost))
    }

    /// How many frames end the body when their lock is lost.
    fn checked(&self) -> usize {
        body::checked(self.entries.len(), self.on_lost)
    }

    /// Makes the keys stay for `min_hold` from now, whenever their holds began.
    pub(crate) fn keep_for(&self, min_hold: Duration) {
        for Entry { hold, .. } in &self.entries {
            hold.client().update(|table| {
                table.watchdog.keep_until(hold.id(), hold.client().now() + min_hold);
            });
        }
    }

    /// Gives up `min_hold` for the holds that these entries acquired.
    pub(crate) fn give_up_min_hold(&self) {
        let first = self.entries.iter().filter(|entry| entry.permit.is_none());
        first.for_each(|entry| entry.hold.lease().give_up_min_hold());
    }

    /// The frames of the entries, the innermost one first.
    fn frames(&self) -> Frames<'_> {
        nearest(self.scope.as_ref(), self.entries.len())
    }

    /// Ends all entries, and returns the holds whose release must be awaited. A hold is not among
    /// them if other entries keep it, a local waiter gets it, it has ended, or it is released in
    /// the background.
    pub(crate) fn leave(mut self) -> Leaving {
        let mut leaving = Leaving { holds: SmallVec::new(), outcome: Ok(()), strict: self.strict };
        if self.strict {
            let lost = |frame: &Arc<Frame>| Some(frame.over()?.error(frame.lease(), true));
            leaving.outcome = self.frames().find_map(lost).map_or(Ok(()), Err);
        }
        // Popping moves no other entry.
        while let Some(entry) = self.entries.pop() {
            leaving.add(entry, self.release);
        }
        leaving
    }

    /// Ends the entries. Returns the hold of the last one, unless other entries keep it.
    pub(crate) fn into_hold(mut self) -> Option<Hold> {
        Arc::into_inner(self.entries.pop()?.hold)
    }

    /// Ends all entries, and waits for the answers of the store.
    pub(crate) async fn release(self) -> Result<(), LockError> {
        self.leave().release().await
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.entries.iter().map(|entry| entry.hold.lease())).finish()
    }
}

impl Leaving {
    /// Ends one entry.
    fn add(&mut self, entry: Entry, release: Release) {
        let Entry { hold, permit, .. } = entry;
        // Only the last entry releases the hold.
        let Some(mut hold) = Arc::into_inner(hold) else { return };
        if release == Release::Background {
            return hold.release_in_background();
        }
        match hold.leave() {
            Some(outcome) => self.note(outcome),
            None => self.holds.push((hold, permit)),
        }
    }

    /// The outcome, or `self` if a release must still be awaited.
    pub(crate) fn into_outcome(self) -> Result<Result<(), LockError>, Self> {
        if self.holds.is_empty() { Ok(self.outcome) } else { Err(self) }
    }

    /// The client of these holds.
    #[cfg(feature = "blocking")]
    pub(crate) fn client(&self) -> Option<&Arc<ClientState>> {
        self.holds.first().map(|(hold, _)| hold.client())
    }

    /// Keeps the first loss as the outcome. Only with `strict` is it an error that the body ran to its
    /// end without its lock.
    fn note(&mut self, outcome: Result<(), LockError>) {
        if self.strict && self.outcome.is_ok() {
            self.outcome = outcome;
        }
    }

    /// Releases the holds one after the other. If dropped, releases the rest in the background.
    pub(crate) async fn release(mut self) -> Result<(), LockError> {
        // The pair stays whole, so that the permit is dropped after the hold even if this future is
        // dropped.
        while let Some(mut last) = self.holds.pop() {
            let outcome = last.0.release().await;
            drop(last);
            self.note(outcome);
        }
        self.outcome
    }
}
