//! The simulated environment of a process: its clock, random numbers, owner strings, wakers, and
//! its listener for the store's messages.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, LazyLock, Weak};
use std::task::{Wake, Waker};
use std::time::Duration;

use crate::backend::Events;
use crate::options::LockKind;
use crate::protocol::waiters::Environment;
use crate::util::backoff::Chance;
use crate::util::clock::Timestamp;

/// An environment whose time the model sets, and whose random numbers are fixed.
#[derive(Clone, Debug, Hash)]
pub(super) struct ModelEnvironment {
    pub(super) now: Timestamp,
    process: usize,
    owners: u32,
}

/// A message that the store pushes to a process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Event {
    pub(super) process: usize,
    pub(super) owner: Arc<str>,
    /// The claim of the contender ahead of `owner`. `None` if the lock was granted to `owner`.
    pub(super) claim: Option<Duration>,
}

impl ModelEnvironment {
    pub(super) const fn new(process: usize) -> Self {
        Self { now: Timestamp::ZERO, process, owners: 0 }
    }
}

impl Environment for ModelEnvironment {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn roll(&self) -> Chance {
        super::chance()
    }

    fn new_owner(&mut self, kind: LockKind) -> Arc<str> {
        self.owners += 1;
        owner(self.process, &format!("contender-{}", self.owners), kind)
    }
}

/// An owner string. The store reads the kind from one whose id has the usual length.
pub(super) fn owner(process: usize, name: &str, kind: LockKind) -> Arc<str> {
    match kind.limit() {
        None => format!("{process}/{name}").into(),
        Some(limit) => {
            let id: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
            format!("{process}/{id:0>32}+{limit}").into()
        }
    }
}

/// The waker of a caller.
pub(super) fn waker(caller: usize) -> &'static Waker {
    &WAKERS[caller]
}

/// Whether each caller was woken since the last call.
pub(super) fn take_woken() -> [bool; CALLERS] {
    WOKEN.take()
}

/// The listener through which `process` gets the store's messages.
pub(super) fn listener(process: usize) -> Weak<dyn Events> {
    Arc::downgrade(&LISTENERS[process])
}

/// The messages sent since the last call.
pub(super) fn take_events() -> Vec<Event> {
    EVENTS.take()
}

struct CallerWaker(usize);

impl Wake for CallerWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = WOKEN.get();
        woken[self.0] = true;
        WOKEN.set(woken);
    }
}

struct Listener(usize);

impl Listener {
    fn record(&self, owner: &str, claim: Option<Duration>) {
        let event = Event { process: self.0, owner: owner.into(), claim };
        EVENTS.with_borrow_mut(|events| events.push(event));
    }
}

impl Events for Listener {
    fn granted(&self, _: &str, owner: &str) {
        self.record(owner, None);
    }

    fn next_in_line(&self, _: &str, owner: &str, claim: Duration) {
        self.record(owner, Some(claim));
    }

    fn interrupted(&self) {}
}

const CALLERS: usize = 6;

// A step of the model runs on one thread from begin to end.
thread_local! {
    static WOKEN: Cell<[bool; CALLERS]> = const { Cell::new([false; CALLERS]) };
    static EVENTS: RefCell<Vec<Event>> = const { RefCell::new(Vec::new()) };
}

static WAKERS: LazyLock<Vec<Waker>> =
    LazyLock::new(|| (0..CALLERS).map(|caller| Arc::new(CallerWaker(caller)).into()).collect());

static LISTENERS: LazyLock<Vec<Arc<dyn Events>>> = LazyLock::new(|| {
    (0..2).map(|process| Arc::new(Listener(process)) as Arc<dyn Events>).collect()
});
