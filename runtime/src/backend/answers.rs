//! What requests name, and what stores answer.

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::util::clock::Timestamp;

/// The answer of a store, or why there is none.
pub(crate) type StoreResult<T> = Result<T, StoreError>;

/// One owner's claim to one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lock {
    pub(crate) key: Arc<str>,
    pub(crate) owner: Arc<str>,
}

/// The owner that has a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) owner: Arc<str>,
    /// How long it has the lock if nobody renews it. `Duration::MAX` if that never ends by itself.
    pub(crate) remaining: Duration,
}

/// The answer to [`Channel::acquire`](super::Channel::acquire).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Acquired {
    /// It was free, and is the owner's for the whole lease.
    Granted,
    /// It is held: by another owner, or by this one already.
    HeldBy(Arc<str>),
}

/// The answer to [`Channel::contend`](super::Channel::contend).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Contended {
    /// It was free, and is the owner's for the whole lease.
    Granted,
    /// Another owner has it, and no message will tell of its release: the store has no queue, or not now.
    Held { holder: Arc<str>, remaining: Duration },
    /// This very owner has it, for an unknown time.
    Mine,
    /// Another owner has it, and this one is queued behind `ahead` others. As of a [`Holder`], `remaining` is
    /// `Duration::MAX` for a lock that does not end by itself.
    Queued { holder: Arc<str>, remaining: Duration, ahead: usize },
}

/// The answer to [`Channel::draw`](super::Channel::draw).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Drawn {
    /// Nobody holds the lock.
    Gone,
    /// Another owner holds it.
    HeldBy(Arc<str>),
    /// The owner holds it, and this is higher than every token of the key before.
    Token(u64),
}

/// A lease to extend: to `lease` from now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Renewal {
    pub(crate) lock: Lock,
    pub(crate) lease: Duration,
    /// Whether a lease that lasts longer is shortened to this one. Otherwise it stays, so that renewals may
    /// arrive late and in any order.
    pub(crate) shortens: bool,
}

impl Renewal {
    /// A renewal that shortens no lease.
    pub(crate) const fn new(lock: Lock, lease: Duration) -> Self {
        Self { lock, lease, shortens: false }
    }

    /// Moves the end of a lease as this renewal says, which takes effect at `now`.
    pub(crate) fn apply(&self, ends: &mut Timestamp, now: Timestamp) -> Renewed {
        let asked = now + self.lease;
        *ends = if self.shortens { asked } else { asked.max(*ends) };
        if *ends > asked + SURPLUS { Renewed::RenewedForLonger } else { Renewed::Renewed }
    }
}

/// The answer to one [`Renewal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::enum_variant_names, reason = "the answer has the name of the question")]
pub(crate) enum Renewed {
    /// Under the key stands something that this library did not write.
    Foreign,
    /// Nobody holds the lock: the lease had ended.
    Gone,
    /// The owner has it for the lease asked for, or little longer.
    Renewed,
    /// The owner has it for more than [`SURPLUS`] longer than the lease asked for: by another renewal, or since
    /// the store's clock was set back.
    RenewedForLonger,
    /// Another owner holds it.
    Taken,
    /// The store said nothing of this key, though it did of others of the batch.
    Unanswered,
}

impl Renewed {
    pub(crate) fn is_renewed(self) -> bool {
        matches!(self, Self::Renewed | Self::RenewedForLonger)
    }
}

/// How much longer than its lease a lock may last without a word of it. Renewals that overtake each other on
/// the way make less of a difference.
pub(crate) const SURPLUS: Duration = Duration::from_secs(1);

/// The answer to [`Channel::release`](super::Channel::release).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Released {
    /// Under the key stands something that this library did not write.
    Foreign,
    /// The owner had the lock, which is free now.
    Freed,
    /// Nobody holds it: the hold had ended, or had never begun.
    Gone,
    /// The owner had the lock, which is the next contender's now.
    Granted { owner: Arc<str> },
    /// Another owner holds it.
    Taken,
}

/// The answer to [`NodeChannel::free`](super::NodeChannel::free).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Freed {
    /// As after a release, but never [`Granted`](Released::Granted).
    pub(crate) released: Released,
    /// Whether contenders queue for the lock that became free, of whom one must be woken.
    pub(crate) is_awaited: bool,
}

/// The answer to [`AdminChannel::look`](super::AdminChannel::look).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Occupancy {
    /// Those whose places end last come first.
    pub(crate) holders: Vec<Holder>,
    /// The owners that queue for the lock, the next one first.
    pub(crate) waiting: Vec<Arc<str>>,
    /// How many queue, of whom only the first ones are named. May count some that have given up.
    pub(crate) waiting_total: usize,
}

/// A part of the answer to [`AdminChannel::list`](super::AdminChannel::list).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListPage {
    /// Keys, with those who hold them.
    pub(crate) locks: Vec<(Arc<str>, Vec<Holder>)>,
    /// Where the next page begins. `None` after the last one.
    pub(crate) next: Option<ListPosition>,
}

/// Where a page of a list begins. The default is the first page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListPosition {
    /// The part of the store, if it has several.
    pub(crate) part: Arc<str>,
    /// What the store calls the place there.
    pub(crate) cursor: u64,
}

/// A step of a roll call, in which clients name their locks to a viewer.
#[derive(Debug)]
#[cfg_attr(not(feature = "redis"), expect(dead_code))]
pub(crate) enum RollStep<'a> {
    /// Asks all clients that can hear for their keys with this prefix.
    Call { prefix: &'a str },
    /// Names keys, each with the time for which it has been held or waited for.
    Answer(&'a [(Duration, Arc<str>)]),
    /// Reads the [`ROLL_LENGTH`] oldest keys of the answers so far.
    Read,
}

/// So many locks are named in a roll call.
pub(crate) const ROLL_LENGTH: usize = 100;

/// The answer to [`AdminChannel::replace`](super::AdminChannel::replace).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Replaced {
    /// The new owner has it, for the whole lease. The former one had `remaining` left: `Duration::MAX` if that is
    /// not known, as when the new owner had it already.
    Done { remaining: Duration },
    /// Nobody holds the lock.
    Gone,
    /// The owner that was to be replaced does not hold the lock, and this one does.
    HeldBy(Arc<str>),
}

/// Why a store gave no answer.
#[derive(Clone, Debug, Hash)]
pub(crate) struct StoreError {
    pub(crate) kind: StoreErrorKind,
    pub(crate) message: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StoreErrorKind {
    /// Under the key stands something that this library did not write, and that is no lock. A store
    /// to which nobody else writes never says so.
    Foreign,
    /// Asking again does not help: wrong password, missing right, nothing that this store can do.
    Refused,
    /// May pass: unreachable, silent, loading, read-only. The request may have taken effect.
    Unavailable,
}

impl StoreError {
    pub(crate) fn new(kind: StoreErrorKind, message: impl Into<Arc<str>>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for StoreError {}
