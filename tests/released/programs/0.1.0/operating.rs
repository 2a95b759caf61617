//! Looking at locks, counting them and freeing them.

use std::time::Duration;

use distlock::{
    ClientStats, ForcedUnlock, IntoLockKey, LocalLocks, LocalWait, LockClient, LockError,
    LockHolder, LockKey, LockKind, LockOwner, LockPages, LockStats, LockStatus, UnlockTarget,
};

use crate::{compared, copied, data, displayed, hashed, ordinary};

fn client() {
    let _: fn(&LockClient) -> LocalLocks = LockClient::held;
    let _: fn(&LockClient, &str) -> LockPages = LockClient::locks;
    let _: fn(&LockClient) -> ClientStats = LockClient::stats;
}

fn inspect(
    client: &LockClient,
    key: impl IntoLockKey + Send,
) -> impl Future<Output = Result<LockStatus, LockError>> + Send {
    LockClient::inspect(client, key)
}

/// A key that stays on its thread makes a call that does, too.
fn inspect_here(
    client: &LockClient,
    key: impl IntoLockKey,
) -> impl Future<Output = Result<LockStatus, LockError>> {
    LockClient::inspect(client, key)
}

fn pages(
    pages: &mut LockPages,
) -> impl Future<Output = Result<Option<Vec<LockHolder>>, LockError>> + Send {
    ordinary::<LockPages>();
    let _: fn(LockPages) -> LockPages = LockPages::paced;
    LockPages::next(pages)
}

fn status() {
    data::<LockStatus>();
    let _: fn(&LockStatus) -> &str = LockStatus::key;
    let _: fn(&LockStatus) -> &[LockHolder] = LockStatus::holders;
    let _: fn(&LockStatus) -> &[LockOwner] = LockStatus::waiting;
    let _: fn(&LockStatus) -> Option<usize> = LockStatus::waiting_total;
}

fn holder() {
    data::<LockHolder>();
    let _: fn(&LockHolder) -> &str = LockHolder::key;
    let _: fn(&LockHolder) -> &LockOwner = LockHolder::owner;
    let _: fn(&LockHolder) -> Duration = LockHolder::remaining;
    let _: fn(&LockHolder) -> Option<Duration> = LockHolder::age;
}

fn owner() {
    data::<LockOwner>();
    hashed::<LockOwner>();
    displayed::<LockOwner>();
    let _: fn(&LockOwner) -> &str = LockOwner::as_str;
    let _: fn(&LockOwner) -> Option<&str> = LockOwner::instance;
    let _: fn(&LockOwner) -> Option<&str> = LockOwner::host;
    let _: fn(&LockOwner) -> Option<u32> = LockOwner::process;
    let _: fn(&LockOwner) -> LockKind = LockOwner::kind;
}

fn kind(kind: LockKind) {
    data::<LockKind>();
    copied::<LockKind>();
    hashed::<LockKind>();
    let _: fn(u32) -> LockKind = LockKind::Limited;
    match kind {
        LockKind::Exclusive | LockKind::Limited(_) | LockKind::Shared => {}
        _ => {}
    }
}

fn local() {
    data::<LocalLocks>();
    let _: fn(&LocalLocks) -> &[LockHolder] = LocalLocks::holders;
    let _: fn(&LocalLocks) -> &[LocalWait] = LocalLocks::waiting;
    data::<LocalWait>();
    let _: fn(&LocalWait) -> &str = LocalWait::key;
    let _: fn(&LocalWait) -> usize = LocalWait::callers;
    let _: fn(&LocalWait) -> Duration = LocalWait::longest;
}

fn client_stats(stats: ClientStats) -> Vec<LockStats> {
    data::<ClientStats>();
    compared::<ClientStats>();
    stats.locks
}

fn lock_stats(stats: LockStats) {
    data::<LockStats>();
    compared::<LockStats>();
    let _: String = stats.name;
    let _: [usize; 2] = [stats.held, stats.waiting];
    let _: [Option<Duration>; 2] = [stats.oldest_hold, stats.usual_hold];
    let _: [u64; 5] =
        [stats.acquired, stats.failed, stats.lost, stats.renewed, stats.failed_renewals];
}

fn force_unlock(
    client: &LockClient,
    target: impl Into<UnlockTarget> + Send,
) -> impl Future<Output = Result<ForcedUnlock, LockError>> + Send {
    LockClient::force_unlock(client, target)
}

fn force_unlock_here(
    client: &LockClient,
    target: impl Into<UnlockTarget>,
) -> impl Future<Output = Result<ForcedUnlock, LockError>> {
    LockClient::force_unlock(client, target)
}

fn target<'a>() {
    data::<UnlockTarget>();
    let _: fn(LockKey) -> UnlockTarget = From::from;
    let _: fn(&'a LockKey) -> UnlockTarget = From::from;
    let _: fn(&'a LockHolder) -> UnlockTarget = From::from;
    let _: fn(&'a LockStatus) -> UnlockTarget = From::from;
}

fn forced() {
    data::<ForcedUnlock>();
    copied::<ForcedUnlock>();
    compared::<ForcedUnlock>();
    let _: fn(&ForcedUnlock) -> bool = ForcedUnlock::was_held;
    let _: fn(&ForcedUnlock) -> bool = ForcedUnlock::may_still_run;
    let _: fn(&ForcedUnlock) -> Duration = ForcedUnlock::may_run_for;
}
