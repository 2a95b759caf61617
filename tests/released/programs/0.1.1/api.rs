//! New methods of the types that were there before, and `finish`.

use distlock::layer::RequestHead;
use distlock::{
    FencingToken, Finish, HeldLock, IntoLockKey, LockClient, LockClientBuilder, LockError,
    LockErrorKind, LockStats, MemoryStore,
};
// Pages of the manual, to which a user's documentation may link.
use distlock::guide::{getting_started, glossary, leader, recipes, redis};
use http::StatusCode;

use crate::ordinary;

fn client() {
    let _: fn(&LockClient) -> &str = LockClient::address;
    let _: fn(LockClientBuilder) -> LockClientBuilder = LockClientBuilder::read_only;
}

fn check(client: &LockClient) -> impl Future<Output = Result<(), LockError>> + Send {
    LockClient::check(client)
}

fn memory() {
    let _: fn(&MemoryStore, &str) = MemoryStore::lose;
    let _: fn(&MemoryStore) = MemoryStore::go_down;
    let _: fn(&MemoryStore) = MemoryStore::come_up;
}

fn stats(stats: LockStats) -> u64 {
    stats.dropped_bodies
}

fn error() {
    let _: fn(LockErrorKind) -> LockError = LockError::from_kind;
    let _: fn(&LockError) -> u16 = LockError::http_status;
}

fn reject(head: &RequestHead<'_>, status: StatusCode) -> LockError {
    RequestHead::reject(head, status)
}

fn stopping(held: &HeldLock) -> impl Future<Output = ()> + Send {
    let _: fn(&HeldLock) -> bool = HeldLock::is_stopping;
    HeldLock::stopping(held)
}

fn fencing_token_of(
    held: &HeldLock,
    key: impl IntoLockKey + Send,
) -> impl Future<Output = Result<FencingToken, LockError>> + Send {
    HeldLock::fencing_token_of(held, key)
}

/// A key that stays on its thread makes a call that does, too.
fn fencing_token_of_here(
    held: &HeldLock,
    key: impl IntoLockKey,
) -> impl Future<Output = Result<FencingToken, LockError>> {
    HeldLock::fencing_token_of(held, key)
}

fn blocking_fencing_token_of(
    held: &HeldLock,
    key: impl IntoLockKey,
) -> Result<FencingToken, LockError> {
    HeldLock::blocking_fencing_token_of(held, key)
}

fn finish<F: Future + Send + 'static>(future: F) -> impl Future<Output = F::Output> + Send + Unpin {
    ordinary::<Finish<std::future::Ready<()>>>();
    let finish: Finish<F> = distlock::finish::<F>(future);
    finish
}

#[test]
fn errors_have_their_status() {
    let status = |kind| LockError::from_kind(kind).http_status();

    assert_eq!(status(LockErrorKind::Timeout), 423);
    assert_eq!(status(LockErrorKind::Backend), 503);
}
