//! What a lock asks of a store, and the stores that there are.
//!
//! A store keeps one record for each key: the owner of the lock, and when its lease ends. For a
//! contended key it may also keep a queue of contenders, one for each waiting process, so that a
//! release can grant the lock to the next of them in the same step. It decides nothing about waiting:
//! when to ask, and what to do with an answer, is up to [`protocol`](crate::protocol).
//!
//! # Writing a store
//!
//! A store is a folder here with an implementation of [`Backend`] and [`Channel`]. What their methods
//! say is what callers rely on, together with these rules:
//!
//! * **Requests are lazy.** A request does nothing before the first poll of its future.
//! * **Requests on one channel keep their order.** They take effect in the order of their first polls.
//!   Acquires and releases may wait for others of the same moment, to be sent together; only
//!   [`release_in_order`](Channel::release_in_order) may not.
//! * **A dropped future undoes nothing.** The request may take effect or not, but if it does, then
//!   before every request that is first polled on this channel after the drop. (A dropped release may
//!   take effect a little later, with the others that it is sent with.) So the answer to a later
//!   release proves that nothing of the owner is left.
//! * **Every request ends** within [`answers_within`](Channel::answers_within), if need be with an
//!   error. After an error of kind [`Unavailable`](StoreErrorKind::Unavailable) the request may have
//!   taken effect.
//! * **An owner is one attempt to get a lock**, a string that no other attempt ever uses; stores
//!   compare it byte by byte. If a key is held by the very owner that asks, then either an earlier send
//!   of this request took it and the answer was lost, or a release granted it. The store says so and
//!   changes nothing: the owner has the lock, but nobody knows for how much longer, so the caller
//!   renews it before it relies on it.
//! * **Leases run by the store's clock**, from the moment in which a request takes effect. They may be
//!   a millisecond shorter than asked for, which callers allow for, and longer where a store counts more coarsely:
//!   then it names its [shortest one](Backend::shortest_lease), and gives that to those who ask for less.
//! * **Events are hints.** Any of them may be late, doubled or missing: callers verify each against the
//!   store, and look by themselves from time to time.
//!
//! A store that lacks something says so in its answers: without a queue [`contend`](Channel::contend)
//! answers [`Held`](Contended::Held), without events [`delivers_events`](Channel::delivers_events) is
//! false, and what it cannot do at all is an error of kind [`Refused`](StoreErrorKind::Refused).
//!
//! What only some stores can do is a trait of its own, which [`Channel`] leads to: [`NodeChannel`] for
//! the nodes of a quorum, [`PrimaryChannel`] for servers with replicas, [`AdminChannel`] for what people and tools do
//! with locks besides taking them. The others do not implement it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::util::clock::Clock;

mod answers;
#[cfg(test)]
pub(crate) mod contract;
#[cfg(feature = "etcd")]
pub(crate) mod etcd;
#[cfg(all(feature = "file", target_os = "linux"))]
pub(crate) mod file;
pub(crate) mod memory;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
pub(crate) mod quorum;
#[cfg(feature = "redis")]
pub(crate) mod redis;
#[cfg(feature = "tls")]
pub(crate) mod tls;
#[cfg(feature = "zookeeper")]
pub(crate) mod zookeeper;

pub(crate) use self::answers::{
    Acquired, Contended, Drawn, Freed, Holder, ListPage, ListPosition, Lock, Occupancy,
    ROLL_LENGTH, Released, Renewal, Renewed, Replaced, RollStep, StoreError, StoreErrorKind,
    StoreResult,
};

/// A future that owns all that it needs.
pub(crate) type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A store as one client sees it: opens the [`Channel`]s on which requests are made.
pub(crate) trait Backend: fmt::Debug + Send + Sync {
    /// The clock by which holds on this store are judged.
    fn clock(&self) -> Clock;

    /// Where the client's driver runs.
    fn driver_home(&self) -> DriverHome;

    /// What ends a hold that nobody releases. To be implemented where that is not its lease.
    fn holds_end(&self) -> HoldsEnd {
        HoldsEnd::WithLease
    }

    /// The shortest lease that a lock can have here. To be implemented where that is noticeable.
    fn shortest_lease(&self) -> Duration {
        Duration::ZERO
    }

    /// Whether the driver's channel tells at once which holds are lost ([`Events::replaced`]), so that it is worth to
    /// open it with the first hold and not with the first renewal.
    fn watches_holds(&self) -> bool {
        self.holds_end() == HoldsEnd::WithProcess
    }

    /// Why this store has no locks of that kind. To be implemented where it does not have all of them.
    fn refuses(&self, _kind: SpecialKind) -> Option<&'static str> {
        None
    }

    /// Whether the store keeps a queue of those who wait, and can tell them when a lock is free. To be implemented where
    /// it does not.
    fn has_queue(&self) -> bool {
        true
    }

    /// Makes what the store needs before it can have locks. To be implemented where that is something.
    fn migrate(&self) -> BoxFuture<StoreResult<()>> {
        Box::pin(async { Ok(()) })
    }

    /// The channel of the calling runtime, if one is open.
    fn channel(&self) -> Option<Arc<dyn Channel>>;

    /// Opens the channel of the calling runtime. Callers that come during an attempt share it. Takes
    /// no longer than the store's connect time-out.
    fn open(&self) -> BoxFuture<StoreResult<Arc<dyn Channel>>>;

    /// Opens a channel for the client's driver: it also delivers `events`, and takes
    /// [`contend`](Channel::contend). Called again when that channel has closed.
    fn open_listening(&self, events: Weak<dyn Events>) -> BoxFuture<StoreResult<Arc<dyn Channel>>>;

    /// From now on `events` is told when the channel of a runtime is lost, which [`open`](Self::open) gave: what is
    /// held may be lost with it. For the driver, which has no channel of its own before it needs one.
    fn tell_losses_to(&self, _events: Weak<dyn Events>) {}

    /// Why the channels are no [`AdminChannel`]s, where they are not.
    fn lacks_admin(&self) -> Option<&'static str> {
        None
    }

    /// What opening a channel has shown that puts locks at risk. Each warning comes once.
    fn take_warnings(&self) -> Vec<StoreWarning> {
        Vec::new()
    }
}

/// A setting of a store that puts locks at risk.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "redis"), expect(dead_code))]
pub(crate) enum StoreWarning {
    /// When its memory is full, the store at `address` deletes keys that are held.
    Evicts { address: Arc<str>, policy: String },
}

/// Where a client's driver (renewals, contenders, background releases) runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DriverHome {
    /// On the runtime that first needs it: time is that runtime's.
    Caller,
    /// On a thread of its own, where no code of the user's can starve it.
    OwnThread,
}

/// What ends a hold that nobody releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::enum_variant_names, reason = "a hold ends with something")]
pub(crate) enum HoldsEnd {
    /// Its lease, unless it is renewed.
    WithLease,
    /// The end of this process, whatever the lease. So the driver has nothing to renew, but releases what
    /// outlasts its `max_hold`. The store tells it by [`Events::interrupted`] if a hold may be lost all the same.
    #[cfg_attr(not(all(feature = "file", target_os = "linux")), allow(dead_code))]
    WithProcess,
    /// The end of this process, whatever the lease, as soon as the store notices: each answer of the store proves that
    /// all holds of the process last for this time from when it was asked for. The driver renews them for that answer,
    /// and releases what outlasts its `max_hold`.
    #[cfg_attr(not(feature = "zookeeper"), allow(dead_code))]
    WithSession(Duration),
}

/// A kind of lock that not every store has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpecialKind {
    /// Several may hold it at once.
    Group,
    /// Its key stays for some time, however soon it is released.
    Lasting,
    /// Its process leaves it to another one, which has yet to come.
    Inherited,
}

/// A way to a store on which requests keep their order, usually one connection.
///
/// The [rules for stores](self) say what holds for all requests.
pub(crate) trait Channel: fmt::Debug + Send + Sync {
    /// Whether requests have a chance: not after a disconnect, nor when the store fell silent. A
    /// channel that is closed never opens again.
    fn is_open(&self) -> bool;

    /// How long a request takes at most, until there is an answer or an error.
    fn answers_within(&self) -> Duration;

    /// Closes the channel, or the part of it that serves `key`, if the store owes it an answer. Called
    /// when the store answers elsewhere, or when there is no time to find out whether it does.
    fn retire(&self, key: &str);

    /// Whether the store can deliver [`Events`] here. Where it cannot, contenders go by timer.
    fn delivers_events(&self) -> bool;

    /// Takes a free lock for `lease`, or names its holder, which may be the very owner that asks.
    /// Leaves no trace if the lock is not free.
    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>>;

    /// Takes a free lock for `lease`, or takes or refreshes this owner's place in the queue, which
    /// lasts for `keep`. A lock found free is taken whatever the queue says. Only on a channel from
    /// [`open_listening`](Backend::open_listening).
    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>>;

    /// Draws the next fencing token for `lock` if its owner holds it. With `take`, a free lock is
    /// taken for that lease in the same step.
    fn draw(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Drawn>>;

    /// Extends leases that their owners still hold, and shortens none unless the renewal says so. One answer for each renewal, in
    /// their order: a key that is in trouble spoils no other one's. An error if there is an answer for
    /// none of them.
    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>>;

    /// Ends this owner's hold if there is one, and its place in the queue. The lock goes to the next
    /// contender, who has it for `claim` unless it renews it in that time, or becomes free. The next
    /// contender also gets a lock that nobody held.
    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>>;

    /// A [`release`](Self::release) that takes effect before any later request on this channel, and is
    /// sent at its first poll, even if nobody polls the channel's runtime from then on. To be
    /// implemented where a plain release may wait for others.
    fn release_in_order(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.release(lock, claim)
    }

    /// Has the contender at the head of the queue of `key` look at the lock now ([`Events::next_in_line`] with a
    /// claim of zero), and the one after it after `claim`: the lock is free, or ends sooner than they were told.
    /// Answers whether anybody was told. To be implemented where leases can be shortened.
    fn wake(&self, _key: &Arc<str>, _claim: Duration) -> BoxFuture<StoreResult<bool>> {
        Box::pin(async { Ok(false) })
    }

    /// The holder of `key`, if there is one.
    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>>;

    /// The part of the store that serves `key`, by a number. Parts fail apart, so what one request
    /// asks of several keys is best asked of one part. To be implemented where there are several.
    fn shard(&self, _key: &str) -> usize {
        0
    }

    /// This channel, if its store can be a node of a quorum.
    fn into_node(self: Arc<Self>) -> Option<Arc<dyn NodeChannel>> {
        None
    }

    /// This channel, if its store lets people look at locks and change their owners. Otherwise
    /// [`lacks_admin`](Backend::lacks_admin) says why.
    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        None
    }

    /// This channel, if its store has replicas that can be waited for.
    fn into_primary(self: Arc<Self>) -> Option<Arc<dyn PrimaryChannel>> {
        None
    }
}

/// What a store does besides as a node of a [`quorum`].
///
/// Two nodes could grant a lock to two contenders. So a node of a quorum grants nothing by a release: the
/// quorum [frees](Self::free) the lock on all nodes first, and then [wakes](Channel::wake) a contender.
///
/// A contender asks the nodes in rounds, each by an owner `<contender>~<round>`. The whole text holds the
/// lock; the place in the queue is the [contender's](contender_of), whatever the round.
pub(crate) trait NodeChannel: Channel {
    /// Ends this owner's hold if there is one, and its place in the queue. The lock becomes free, and
    /// nobody is told.
    fn free(&self, lock: &Lock) -> BoxFuture<StoreResult<Freed>>;

    /// A [`free`](Self::free) that is sent as a [`release_in_order`](Channel::release_in_order). To be
    /// implemented where a plain one may wait for others.
    fn free_in_order(&self, lock: &Lock) -> BoxFuture<StoreResult<Freed>> {
        self.free(lock)
    }

    /// Raises the last fencing token of `lock` to `token` at least, if its owner holds it: the quorum
    /// hands out the highest of the tokens that its nodes drew.
    fn raise(&self, lock: &Lock, token: u64) -> BoxFuture<StoreResult<Drawn>>;
}

/// The contender to whom a round's `owner` belongs; any other owner is its own contender.
pub(crate) fn contender_of(owner: &str) -> &str {
    match owner.rsplit_once('~') {
        Some((contender, round))
            if !round.is_empty() && round.bytes().all(|byte| byte.is_ascii_digit()) =>
        {
            contender
        }
        _ => owner,
    }
}

/// What a store does besides if its servers have replicas, to which a failover may lead.
pub(crate) trait PrimaryChannel: Channel {
    /// Renews locks of one [`shard`](Channel::shard), then waits until `replicas` replicas have that
    /// and all that was written before, or until `within` is over. Answers how many have it. Holds up
    /// whatever else is asked of that shard on this channel. Without locks it finds out whether the
    /// store lets its clients wait.
    fn renew_on_replicas(
        &self,
        batch: &[Renewal],
        replicas: u32,
        within: Duration,
    ) -> BoxFuture<StoreResult<(Vec<Renewed>, u32)>>;
}

/// What people and tools do with locks besides taking them.
pub(crate) trait AdminChannel: Channel {
    /// Who holds `key`, and who queues for it: at most `most` of each.
    fn look(&self, key: &Arc<str>, most: usize) -> BoxFuture<StoreResult<Occupancy>>;

    /// The held locks whose keys begin with `prefix`, page by page. A page takes the store about the same time
    /// however many keys it has, so it may be empty. A lock that is held from the first page to the last is on one
    /// of them, perhaps on two.
    fn list(&self, prefix: &Arc<str>, from: ListPosition) -> BoxFuture<StoreResult<ListPage>>;

    /// Takes a step of the roll call `id`; only the last one answers with keys. To be implemented where a list takes
    /// long, since it looks at all data of the store.
    fn roll(&self, _id: &str, _step: RollStep<'_>) -> BoxFuture<StoreResult<Vec<Arc<str>>>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// A count that grows with the requests of all clients to the [`part`](ListPosition::part) of the store. To be
    /// implemented where a list keeps others waiting.
    fn traffic(&self, _part: &Arc<str>) -> BoxFuture<StoreResult<u64>> {
        Box::pin(async { Ok(0) })
    }

    /// Makes the hold of `former` that of `lock.owner`, for `lease` from now on, in one step. If that owner has it
    /// already, an earlier send of this request did so, and the lease only gets longer. Where several hold the
    /// lock, the others keep their places, and both owners must have the same
    /// [limit](crate::util::instance::limit_of).
    ///
    /// Without `former` the new owner replaces whoever holds the lock, all of them if there are several.
    fn replace(
        &self,
        former: Option<&Arc<str>>,
        lock: &Lock,
        lease: Duration,
    ) -> BoxFuture<StoreResult<Replaced>>;

    /// Tells all clients that `key` has another owner ([`Events::replaced`]), as far as they can hear.
    fn announce(&self, key: &Arc<str>) -> BoxFuture<StoreResult<()>>;
}

/// What a store says unasked, to the driver of a client.
///
/// The store calls these methods from its own code, so they must neither block nor call back into the
/// store.
pub(crate) trait Events: Send + Sync {
    /// A release granted `key` to `owner`, a contender of this process, until its claim ends.
    fn granted(&self, key: &str, owner: &str);

    /// `owner` is the next contender for `key`, which is free after `claim` unless the one before it
    /// confirms its grant. With a `claim` of zero it is free now.
    fn next_in_line(&self, key: &str, owner: &str, claim: Duration);

    /// Somebody [replaced](AdminChannel::replace) an owner of `key`: whoever holds it must verify that.
    fn replaced(&self, _key: &str) {}

    /// A viewer [calls the roll](AdminChannel::roll) of the keys with this prefix.
    #[cfg(feature = "redis")]
    fn roll_called(&self, _id: &str, _prefix: &str) {}

    /// Events may have been missed, or the store may have forgotten what it knew: whatever waits and
    /// whatever is held must be verified. To be called after each reconnect and failover.
    fn interrupted(&self);
}
