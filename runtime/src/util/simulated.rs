//! What a deterministic simulator replaces on its thread: time, chance, tasks and the network.
//!
//! The simulator is in `tests/simulator`. On all other threads, the library behaves as it does without
//! the feature `__simulator`.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures_util::future::BoxFuture;
use redis::aio::AsyncStream;

/// The surroundings of the process whose task is being polled.
pub trait World {
    /// The time since its boot.
    fn now(&self) -> Duration;

    /// The next random number.
    fn draw(&self) -> u64;

    /// Takes over a task of the running thread. The runtime gets the result in its place.
    fn adopt(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()>;

    /// Takes over a waker of the running thread, to which the tasks that it spawns belong.
    fn adopt_waker(&self, waker: Waker) -> Waker;

    /// Runs a task as if on a new thread.
    fn start_thread(&self, task: BoxFuture<'static, ()>);

    /// Connects to the Redis at `address`.
    fn open_socket(
        &self,
        address: &str,
    ) -> BoxFuture<'static, io::Result<Box<dyn AsyncStream + Send + Unpin>>>;

    /// Connects to a memory store. `closed` is called when the connection has ended.
    fn open_line(&self, closed: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>>;

    /// Learns what a client does with `owner` on its channels.
    fn see_owner(&self, _owner: &Arc<str>, _event: OwnerEvent) {}
}

/// What happens to a request of an owner. A request begins with its first poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerEvent {
    /// A release begins.
    ReleaseBegins,
    /// A request begins that may give the owner the lock, or a place in its queue.
    TakeBegins,
    /// Such a request has ended, or was dropped.
    TakeEnds,
}

/// A connection to a memory store.
pub trait Line: Send + Sync {
    /// Whether the client may still get replies.
    fn is_open(&self) -> bool;

    /// The time since the last reply.
    fn silent_for(&self) -> Duration;

    /// Closes the connection if a reply is outstanding.
    fn retire(&self);

    /// How many acquires may be in flight now, if that is bounded as on a database.
    fn slots(&self) -> Option<u32> {
        None
    }

    /// Sends the request `name` for these owners, which the store is to `execute`. Ends with its reply.
    fn send(
        &self,
        name: &'static str,
        owners: Vec<Arc<str>>,
        execute: Action,
    ) -> BoxFuture<'static, io::Result<()>>;

    /// Sends a message from the store, which the client is to `deliver`.
    fn push(&self, deliver: Action);

    /// Keeps `state` until the store sees the end of the connection.
    fn keep(&self, state: Arc<dyn Send + Sync>);
}

/// What happens when a message arrives.
pub type Action = Box<dyn FnOnce() + Send>;

/// Puts all clients on this thread into `world`, or back into the real one.
pub fn set_world(world: Option<Rc<dyn World>>) {
    WORLD.set(world);
}

pub(crate) fn world() -> Option<Rc<dyn World>> {
    // A client may be dropped while its thread ends.
    WORLD.try_with(|world| world.borrow().clone()).ok().flatten()
}

thread_local! {
    static WORLD: RefCell<Option<Rc<dyn World>>> = const { RefCell::new(None) };
}
