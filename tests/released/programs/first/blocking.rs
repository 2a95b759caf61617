//! Calls that block.

use std::ops::Deref;

use distlock::{
    BlockingClient, BlockingGuard, BlockingRequest, HeldLock, LockClient, LockError, LockKey,
    LockOptions,
};

use crate::{cloned, ordinary};

fn client() {
    ordinary::<BlockingClient>();
    cloned::<BlockingClient>();
    let _: fn(&LockClient) -> BlockingClient = LockClient::blocking;
    let _: fn(&BlockingClient, LockKey) -> BlockingRequest = BlockingClient::lock;
}

fn lock_all(client: &BlockingClient, keys: impl IntoIterator<Item = LockKey>) -> BlockingRequest {
    BlockingClient::lock_all(client, keys)
}

fn scope_default<T>(client: &BlockingClient, body: impl FnOnce() -> T) -> T {
    BlockingClient::scope_default(client, body)
}

fn request() {
    type Request = BlockingRequest;
    ordinary::<Request>();
    cloned::<Request>();
    let _: fn(Request, LockOptions) -> Request = Request::options;
    let _: fn(Request) -> Result<BlockingGuard, LockError> = Request::acquire;
    let _: fn(Request) -> Result<Option<BlockingGuard>, LockError> = Request::try_acquire;
}

fn run<T>(request: BlockingRequest, body: impl FnOnce(HeldLock) -> T) -> Result<T, LockError> {
    BlockingRequest::run(request, body)
}

fn guard(guard: &BlockingGuard) -> &HeldLock {
    ordinary::<BlockingGuard>();
    let _: fn(BlockingGuard) -> Result<(), LockError> = BlockingGuard::release;
    let _: fn(&BlockingGuard) -> &<BlockingGuard as Deref>::Target = Deref::deref;
    guard
}

fn guard_scope<T>(guard: &BlockingGuard, body: impl FnOnce() -> T) -> T {
    BlockingGuard::scope(guard, body)
}
