//! Reentrancy: which locks are held around the running code.
//!
//! A body's locks are in scope while it is polled. They belong to no thread or task. Each locked
//! call adds a [`Frame`], which points to the enclosing frame. A nested call on the same key enters
//! the nearest frame of that key, without a request to the store. Siblings inside one frame run one
//! at a time; a descendant has its own frame, so an ancestor never blocks it.

use std::cell::RefCell;
use std::cmp;
use std::mem;
use std::ptr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::hold::Hold;
use crate::lease::{Ended, Lease};
use crate::observe::telemetry;
use crate::options::{LockKind, OnLost, Settings};
use crate::protocol::hold::End;
use crate::state::ClientState;
use crate::state::watchdog::HoldId;
use crate::util::clock::Timestamp;

pub(crate) mod begun;
pub(crate) mod body;
pub(crate) mod finish;
pub(crate) mod held;
pub(crate) mod spawned;

thread_local! {
    /// The innermost frame.
    static CURRENT: RefCell<Option<Arc<Frame>>> = const { RefCell::new(None) };
}

/// One link in the chain of locks around the running code. It lets that code find and check a lock,
/// but does not keep the lock from being released.
#[derive(Debug)]
pub(crate) struct Frame {
    entered: EnteredHold,
    /// When the `max_hold` of a nested call ends. The lease has the limit of the outermost call.
    limit: Timestamp,
    /// Lets in one nested call at a time. A shared lock lets in all of them.
    permits: Semaphore,
    on_lost: OnLost,
    /// Whether a drop of this frame's body is not reported: its work goes on in a task, or a nested
    /// body has reported it.
    ///
    /// Relaxed, since the code that sets it runs in that body.
    is_drop_excused: AtomicBool,
    parent: Option<Arc<Self>>,
}

/// The hold that a frame enters.
#[derive(Debug)]
enum EnteredHold {
    /// A new hold.
    New(HoldView),
    /// The hold of the frame around a nested call.
    Around(Arc<Frame>),
}

/// A hold, as its frames see it.
#[derive(Debug)]
struct HoldView {
    // Weak: a frame kept by a `HeldLock` or `LockScope` must not keep the hold or the client alive.
    client: Weak<ClientState>,
    hold: Weak<Hold>,
    id: HoldId,
    lease: Arc<Lease>,
    /// The kind of lock that the call asked for. An overloaded process may have given it a stricter
    /// one, which must not change what its body can do.
    kind: LockKind,
}

/// Frames, the innermost one first.
#[derive(Debug)]
pub(crate) struct Frames<'a> {
    next: Option<&'a Arc<Frame>>,
    /// The maximum number of frames left.
    most: usize,
}

/// The nearest `most` frames from `frame` outwards.
pub(crate) fn nearest(frame: Option<&Arc<Frame>>, most: usize) -> Frames<'_> {
    Frames { next: frame, most }
}

impl<'a> Iterator for Frames<'a> {
    type Item = &'a Arc<Frame>;

    fn next(&mut self) -> Option<&'a Arc<Frame>> {
        self.most = self.most.checked_sub(1)?;
        let frame = self.next?;
        self.next = frame.parent.as_ref();
        Some(frame)
    }
}

/// A nested call's permit to run in a frame. Dropping it lets the next sibling in.
#[derive(Debug)]
pub(crate) struct NestedPermit(Arc<Frame>);

/// Restores the previous innermost frame on drop, also during a panic.
#[must_use]
pub(crate) struct Inside<'a> {
    before: &'a mut Option<Arc<Frame>>,
}

impl Frame {
    /// The frame of the call that began `hold`, inside of `parent`.
    pub(crate) fn first(
        hold: &Arc<Hold>,
        settings: &Settings,
        parent: Option<Arc<Self>>,
    ) -> Arc<Self> {
        // The settings of `attach` name no kind, so the lock's own may be the laxer one.
        let (asked, granted) = (settings.capacity.kind(), hold.lease().lock().kind);
        let kind = cmp::max_by_key(asked, granted, |kind| kind.at_most());
        let view = HoldView {
            client: Arc::downgrade(hold.client()),
            hold: Arc::downgrade(hold),
            id: hold.id(),
            lease: Arc::clone(hold.lease()),
            kind,
        };
        Arc::new(Self {
            entered: EnteredHold::New(view),
            limit: Timestamp::NEVER,
            permits: Semaphore::new(permits(kind)),
            on_lost: settings.on_lost,
            is_drop_excused: AtomicBool::new(false),
            parent,
        })
    }

    /// The frame of a nested call on this frame's lock, inside of `parent`.
    pub(crate) fn nested(
        self: &Arc<Self>,
        settings: &Settings,
        parent: Option<Arc<Self>>,
    ) -> Arc<Self> {
        let max_hold = settings.max_hold();
        let limit = max_hold.map_or(Timestamp::NEVER, |max_hold| self.lease().now() + max_hold);
        Arc::new(Self {
            entered: EnteredHold::Around(Arc::clone(self)),
            limit: limit.min(self.limit),
            permits: Semaphore::new(permits(self.kind())),
            on_lost: settings.on_lost,
            is_drop_excused: AtomicBool::new(false),
            parent,
        })
    }

    /// The nearest frame, from this one outwards, of the lock that `client` has under `key`.
    pub(crate) fn find(
        self: &Arc<Self>,
        client: &Arc<ClientState>,
        key: &str,
    ) -> Option<&Arc<Self>> {
        nearest(Some(self), usize::MAX).find(|frame| {
            let HoldView { client: of, lease, .. } = frame.view();
            ptr::eq(of.as_ptr(), Arc::as_ptr(client)) && **lease.key() == *key
        })
    }

    /// Takes the permit, or gives the frame back if a sibling has it.
    pub(crate) fn try_enter(self: Arc<Self>) -> Result<NestedPermit, Arc<Self>> {
        let is_free = self.permits.try_acquire().map(SemaphorePermit::forget).is_ok();
        if is_free { Ok(NestedPermit(self)) } else { Err(self) }
    }

    /// Waits for the permit. Dropping the future gives up the place in the queue.
    pub(crate) async fn enter(self: Arc<Self>) -> NestedPermit {
        // The semaphore is never closed.
        if let Ok(permit) = self.permits.acquire().await {
            permit.forget();
        }
        NestedPermit(self)
    }

    /// How the lock ended for the code in this frame, if it has.
    pub(crate) fn over(&self) -> Option<Ended> {
        let is_past_limit = || self.limit != Timestamp::NEVER && self.lease().now() >= self.limit;
        self.lease().over().or_else(|| is_past_limit().then_some(Ended::Lost(End::Limit)))
    }

    /// How long the lock stays valid for this frame without another renewal.
    pub(crate) fn remaining(&self) -> Duration {
        let remaining = self.lease().remaining();
        if self.limit == Timestamp::NEVER {
            return remaining;
        }
        remaining.min(self.limit.since(self.lease().now()))
    }

    /// How long the frame's own `max_hold` lasts from now on, if it has one.
    pub(crate) fn until_limit(&self) -> Option<Duration> {
        (self.limit != Timestamp::NEVER).then(|| self.limit.since(self.lease().now()))
    }

    /// What a loss of the lock does to the body in this frame.
    pub(crate) fn on_lost(&self) -> OnLost {
        self.on_lost
    }

    /// Keeps [`report_drop`](Self::report_drop) from reporting.
    pub(crate) fn excuse_drop(&self) {
        self.is_drop_excused.store(true, Ordering::Relaxed);
    }

    /// Counts and logs that the body in this frame was dropped half-way.
    pub(crate) fn report_drop(&self) {
        if let EnteredHold::Around(outer) = &self.entered {
            // A caller that leaves drops the outer body next.
            outer.excuse_drop();
        }
        if self.is_drop_excused.load(Ordering::Relaxed) {
            return;
        }
        let Some(client) = self.client() else { return };
        let counted = client.update(|table| {
            let counts = table.watchdog.counts_of(self.id())?;
            counts.dropped_bodies += 1;
            Some((counts.name.clone(), counts.dropped_bodies))
        });
        if let Some((name, count)) = counted {
            telemetry::body_dropped(&name, self.lease().lock(), count);
        }
    }

    pub(crate) fn hold(&self) -> Option<Arc<Hold>> {
        self.view().hold.upgrade()
    }

    pub(crate) fn client(&self) -> Option<Arc<ClientState>> {
        self.view().client.upgrade()
    }

    pub(crate) fn kind(&self) -> LockKind {
        self.view().kind
    }

    pub(crate) fn id(&self) -> HoldId {
        self.view().id
    }

    pub(crate) fn lease(&self) -> &Arc<Lease> {
        &self.view().lease
    }

    fn view(&self) -> &HoldView {
        match &self.entered {
            EnteredHold::New(view) => view,
            EnteredHold::Around(frame) => frame.view(),
        }
    }
}

/// How many nested calls may run at once.
fn permits(kind: LockKind) -> usize {
    if kind == LockKind::Shared { Semaphore::MAX_PERMITS } else { 1 }
}

impl NestedPermit {
    /// The frame that lets the call in.
    pub(crate) fn frame(&self) -> &Arc<Frame> {
        &self.0
    }
}

impl Drop for NestedPermit {
    fn drop(&mut self) {
        self.0.permits.add_permits(1);
    }
}

/// The innermost frame around the running code.
pub(crate) fn current() -> Option<Arc<Frame>> {
    // The thread-local is gone when the thread ends: then no lock is around the code.
    CURRENT.try_with(|current| current.borrow().clone()).unwrap_or_default()
}

/// Makes `frame` the innermost frame around the running code, until the result is dropped. With `None` there
/// is no lock around it. Meanwhile `frame` holds the frame that was the innermost one before.
pub(crate) fn enter(frame: &mut Option<Arc<Frame>>) -> Inside<'_> {
    swap_current(frame);
    Inside { before: frame }
}

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        swap_current(self.before);
    }
}

fn swap_current(frame: &mut Option<Arc<Frame>>) {
    // The thread-local is gone when the thread ends: then no lock is around the code.
    let _ = CURRENT.try_with(|current| mem::swap(&mut *current.borrow_mut(), frame));
}
