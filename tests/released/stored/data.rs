//! The locks that a client of each stored format leaves in a store, and the checks that today's
//! `LockClient` finds them all. `stores` writes them as that format's release did.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::jobs::TickOutcome;
use distlock::tasks::DetachedLock;
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    /// Of commit 042f75a: exclusive locks and fencing tokens, on Redis.
    One,
    /// Of commit f21f01e: also read locks, semaphores, detached locks, and the other stores.
    Two,
    /// Of commit a3dbe91: also the claims of jobs.
    Three,
}

/// What a store can hold besides exclusive locks and tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extra {
    /// Read locks and semaphores.
    Groups,
    Detached,
    Claims,
}

#[derive(Debug)]
pub(super) struct Data {
    pub(super) format: Format,
    pub(super) locks: Vec<HeldKey>,
    /// The last fencing token of [`FENCED`]. It is a day ahead, as after a step of the server's clock.
    /// Otherwise the clock alone would give a higher token, even if the counter were lost.
    pub(super) last_token: u64,
    extras: Vec<Extra>,
    /// When the data was written, in milliseconds since 1970. It is also the tick that is claimed.
    pub(super) now: u64,
}

#[derive(Debug)]
pub(super) struct HeldKey {
    pub(super) key: String,
    /// In the order of their text.
    pub(super) owners: Vec<String>,
    /// The owner that acquired the lock, if `owners` has replaced it.
    pub(super) former: Option<String>,
}

impl Data {
    /// As much of `extras` as `format` has.
    pub(super) fn new(format: Format, extras: &[Extra]) -> Self {
        let since = |extra| if extra == Extra::Claims { Format::Three } else { Format::Two };
        let extras: Vec<_> = extras.iter().copied().filter(|it| format >= since(*it)).collect();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let owner = |number| format.owner(ANSWERS, number);
        let held = |key: &str, owners, former| HeldKey { key: key.to_owned(), owners, former };
        let mut locks = vec![held("stock:7", vec![owner(1)], None)];
        if extras.contains(&Extra::Groups) {
            locks.extend([
                held("manual", vec![owner(2) + "+0"], None),
                held("report", vec![owner(3) + "+0", owner(4) + "+0"], None),
                held("payments", vec![owner(5) + "+3", owner(6) + "+3"], None),
            ]);
        }
        if extras.contains(&Extra::Detached) {
            locks.push(held(DETACHED_KEY, vec![format.owner(DETACHED, 8)], Some(owner(7))));
        }
        if extras.contains(&Extra::Claims) {
            let (claimed, resting) = (format.owner(MIN_HOLD, 9), format.owner(RESTING, 9));
            locks.push(held(&format!("{JOB}:{now}"), vec![resting], Some(claimed)));
        }
        Self { format, locks, last_token: (now + 86_400_000) * 2048 + 7, extras, now }
    }

    pub(super) async fn assert_opens_whole(&self, locks: &LockClient) {
        for held in &self.locks {
            assert_is_held(locks, held).await;
        }
        self.assert_token_grows(locks).await;
        if self.extras.contains(&Extra::Groups) {
            self.assert_readers_are_joined(locks).await;
            assert_semaphore_keeps_its_limit(locks).await;
        }
        if self.extras.contains(&Extra::Detached) {
            self.assert_detached_lock_is_attached(locks).await;
        }
        if self.extras.contains(&Extra::Claims) {
            self.assert_claimed_tick_does_not_run(locks).await;
        }
    }

    pub(super) async fn assert_token_grows(&self, locks: &LockClient) {
        let guard = locks.lock(LockKey::literal(FENCED)).fencing().acquire().await.unwrap();
        let token = guard.fencing_token().await.unwrap().get();
        assert!(token > self.last_token, "{:?}: {token} after {}", self.format, self.last_token);
        guard.release().await.unwrap();
    }

    /// Several readers come, renew and leave concurrently, which a store may serve in batches.
    async fn assert_readers_are_joined(&self, locks: &LockClient) {
        for held in self.locks.iter().filter(|held| held.limit() == Some(0)) {
            let read = async |()| {
                let request = locks.lock(LockKey::verbatim(held.key.clone())).shared();
                request.try_acquire().await.unwrap().expect("readers share a lock")
            };
            let guards = join_all([(); 4].map(read)).await;
            assert_eq!(owners(locks, &held.key).await.len(), held.owners.len() + 4, "{held:?}");
            join_all(guards.iter().map(async |guard| guard.extend(LEASE).await.unwrap())).await;
            join_all(guards.into_iter().map(async |guard| guard.release().await.unwrap())).await;
            assert_is_held(locks, held).await;
        }
    }

    async fn assert_detached_lock_is_attached(&self, locks: &LockClient) {
        let text = format!("distlock1;{};order%3b%c3%a9/7", self.format.owner(DETACHED, 8));
        let detached: DetachedLock = text.parse().unwrap();
        assert_eq!(detached.to_string(), text);

        let guard = locks.attach(&detached).await.unwrap();

        assert_eq!(owners(locks, DETACHED_KEY).await, [guard.owner()]);
        guard.release().await.unwrap();
        assert_eq!(locks.holder(LockKey::literal(DETACHED_KEY)).await.unwrap(), None);
    }

    async fn assert_claimed_tick_does_not_run(&self, locks: &LockClient) {
        let ticks = [(self.now, TickOutcome::Elsewhere), (self.now + 1, TickOutcome::Done)];
        for (tick, outcome) in ticks {
            let job = locks.job(LockKey::literal(JOB)).at(UNIX_EPOCH + Duration::from_millis(tick));
            assert_eq!(job.max_lateness(LEASE).run_once(async |_| {}).await.unwrap(), outcome);
        }
    }
}

impl HeldKey {
    /// The limit of a semaphore, or 0 for a read lock. `None` for an exclusive lock.
    pub(super) fn limit(&self) -> Option<u32> {
        self.owners[0].split_once('+').map(|(_, limit)| limit.parse().unwrap())
    }
}

impl Format {
    fn owner(self, marks: u8, number: u8) -> String {
        let id = match self {
            // A random UUID.
            Self::One => "3f2a6c1e9b7d4e05a1c4d8e2f60b73".to_owned(),
            // The second halves of two random UUIDs.
            Self::Two => "9b7d3f2a6c1e0e05a1c4d8e2f60b73".to_owned(),
            Self::Three => format!("d1{marks:x}3f2a6c1e98b7d0000d8e2f60b73"),
        };
        format!("web-3:4711/{id}{number:02x}")
    }
}

async fn assert_is_held(locks: &LockClient, held: &HeldKey) {
    let attempt = locks.lock(LockKey::verbatim(held.key.clone())).try_acquire().await.unwrap();
    assert!(attempt.is_none(), "{held:?} was granted again");
    assert_eq!(owners(locks, &held.key).await, held.owners);
}

/// Two of its three permits are taken. The stored limit counts, although the callers allow more.
async fn assert_semaphore_keeps_its_limit(locks: &LockClient) {
    let request = locks.lock(LockKey::literal("payments")).max_holders(5);
    let third = request.clone().try_acquire().await.unwrap().expect("a permit is left");
    assert!(request.try_acquire().await.unwrap().is_none(), "a fourth holder was admitted");
    third.release().await.unwrap();
}

async fn owners(locks: &LockClient, key: &str) -> Vec<String> {
    let status = locks.inspect(LockKey::verbatim(key.to_owned())).await.unwrap();
    let holders = status.holders().iter();
    let mut owners: Vec<_> = holders.map(|holder| holder.owner().as_str().to_owned()).collect();
    owners.sort();
    owners
}

/// A lock that is free, and has had fencing tokens.
pub(super) const FENCED: &str = "ledger";
/// How long the stored locks last: longer than any test.
pub(super) const LEASE: Duration = Duration::from_secs(600);

const DETACHED_KEY: &str = "order;é/7";
const JOB: &str = "jobs:tidy";

// The digit of format 3 that describes an owner.
const ANSWERS: u8 = 1;
const MIN_HOLD: u8 = ANSWERS + 2;
const RESTING: u8 = MIN_HOLD + 4;
const DETACHED: u8 = ANSWERS + 8;
