//! A model of the protocol, tried in every order: two processes, a few callers in each, one lock.
//!
//! A model checker ([`stateright`]) takes every path through a small world in which everything that
//! can happen at a time may happen next, and looks for a state that breaks one of the [`rules`].
//!
//! All decisions are made by the library's own code: the contender, the offer, the turn and the
//! hold (`protocol/`), the [`Waiters`](super::waiters::Waiters) and the background
//! [`Releases`](super::releases::Releases) of a process, and the store's
//! [`State`](crate::backend::memory::state::State), which decides as the Redis scripts do. Only the
//! asynchronous code around them has a counterpart here: [`hold`] for `hold/` and the releases that
//! callers send, [`driver`] for the rest of `driver/`, [`messages`] for connections. A change of
//! those files needs the same change here.
//!
//! Rules are checked in every state. The checker's own "eventually" is not used, since it overlooks
//! paths that meet.
//!
//! To learn the protocol, begin with the steps in [`action`], then read what may go wrong in
//! [`fault`] and what holds nevertheless in [`rules`].
//!
//! # Time
//!
//! Time advances only when nothing is due, and then jumps to the next event: a timer, the end of a
//! TTL, a deadline, or the latest arrival of a delayed message. So a path without faults takes no
//! longer than its locked functions do, and latency is one more kind of fault. Every path ends, since
//! each caller arrives once. So "eventually" is checked on every path as a time limit from [`bounds`].
//!
//! # Mistakes that the rules catch
//!
//! | deliberate mistake | broken rule |
//! |---|---|
//! | a grant counts from its answer instead of from its send | never two valid holds |
//! | renewal without a look at the owner | never two valid holds |
//! | release without a look at the owner | never two valid holds |
//! | a claim counts although its confirmation was refused | never two valid holds |
//! | a lock is passed on and released as well | never two valid holds; no hold under an owner that was given up |
//! | the lock of a dropped function is released immediately | no hold while a statement may take effect |
//! | a renewal's reply counts after the deadline | a hold that has ended stays ended |
//! | an early confirmation's reply counts however late it is read | no stale early confirmation wins |
//! | a renewal is sent after the end of its hold | no renewal, nor any other use of an owner, after its release |
//! | a contender or an offer is given up without a release | no lock in the store that nobody will free |
//! | a release is not repeated when no answer comes | no lock, no place that nobody will free |
//! | a contender forgets that a send was not answered | no lock, no place that nobody will free |
//! | a release is settled by what another send had left | no lock in the store that nobody will free |
//! | a contender does nothing with its grant | without a fault no lock lapses |
//! | an offer stands until it is taken, however long | without a fault no lock lapses; every waiter is served |
//! | a waiter is not woken when a lock is passed on to it | without a fault no lock stands idle |
//! | the pause between polls doubles although the lock changes hands | without a fault no lock stands idle |
//! | a queued contender relies on being told | every waiter is served in time |
//! | a waiter misses its offer and is not told | every waiter is served in time |
//! | a place that is kept under overload goes to a later waiter | waiters of a process get offers in their order |
//! | a hold that was passed on takes the next one out of the queue | each hold is known to its queue |
//!
//! Passing on or taking a lock after its deadline breaks no rule, because two later checks catch
//! it: the locked function is not polled past the deadline, and the next holder renews a stale grant
//! first.
//!
//! # What is not modelled
//!
//! Several keys; other programs' values; `min_hold`, `detach` and `attach`; the three requests that
//! let the lock of a dropped function expire, which are one here; the newest waiter going first; `max_hold`, `max_waiters`, fencing tokens, reentrancy and
//! shutdown; callers that try once; callers with different leases; a store that loses locks, or has
//! a queue but no messages; clock drift (its margin is tested in `protocol/hold.rs`); the death of a
//! driver alone; re-subscription, which only makes contenders retry earlier; a release that waits
//! behind a blocked channel; jitter. An abandoned request takes effect within about half a lease; a
//! lock that it takes later is left to expire, as documented.

use std::sync::{Arc, LazyLock};

use self::bounds::Bounds;
use crate::backend::{StoreError, StoreErrorKind};
use crate::util::backoff::Chance;

mod action;
mod bounds;
mod caller;
mod driver;
mod environment;
mod fault;
mod hold;
mod messages;
mod process;
mod rules;
mod runs;
mod store;
mod world;

/// The model that the checker explores: a `World` within these bounds.
struct Explored(Bounds);

const KEY: &str = "stock:lock:7";

fn key() -> Arc<str> {
    static SHARED: LazyLock<Arc<str>> = LazyLock::new(|| KEY.into());
    Arc::clone(&SHARED)
}

/// The model has no randomness.
const fn chance() -> Chance {
    Chance::fixed(0.0)
}

/// The error of a request that got no answer.
fn no_reply() -> StoreError {
    static TEXT: LazyLock<Arc<str>> = LazyLock::new(|| "no answer".into());
    StoreError::new(StoreErrorKind::Unavailable, Arc::clone(&TEXT))
}
