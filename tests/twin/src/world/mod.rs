//! All that surrounds the library in a run: its clock, its random numbers, the network and the stores.

mod network;
mod own_store;
mod redis;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use ::redis::aio::AsyncStream;
use distlock::__simulator::{Action, Line, World, set_world};
use distlock::LockClient;
use futures_util::future::BoxFuture;

use self::network::network;
use self::own_store::OwnStore;
use crate::program::Program;
use crate::time::{now, seconds};

struct Surroundings;

/// Begins a run on this thread.
pub(crate) fn start(program: Program, chance: u64) {
    network::start(program, chance);
    redis::start();
    own_store::lose_data();
    set_world(Some(Rc::new(Surroundings)));
}

/// A `LockClient` with the default settings, for the store of `program`.
pub(crate) fn client(program: &Program) -> LockClient {
    let builder = if program.is("own-store") {
        LockClient::builder().store(async || Ok(OwnStore::with_pool()))
    } else if program.is("one-connection") {
        LockClient::builder().store(async || Ok(OwnStore::with_one_connection()))
    } else {
        LockClient::builder().url("redis://simulated:6379/")
    };
    builder.build().expect("the settings are valid")
}

pub(crate) fn begin_outage() {
    network(network::Network::begin_outage);
    if network(|it| it.refuses_connections()) {
        redis::close_connections();
    }
}

pub(crate) fn refuse_writes(time: Duration) {
    network(|it| it.refuses_writes_until = now() + time);
}

pub(crate) fn lose_data() {
    redis::lose_data();
    own_store::lose_data();
}

/// How many requests have reached a store.
pub(crate) fn requests() -> usize {
    network(|it| it.requests)
}

/// How many keys the stores have.
pub(crate) fn keys() -> usize {
    redis::keys() + own_store::keys()
}

impl World for Surroundings {
    fn now(&self) -> Duration {
        seconds(86_400) + now()
    }

    fn draw(&self) -> u64 {
        network(|it| it.chance.u64(..))
    }

    fn adopt(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        task
    }

    fn adopt_waker(&self, waker: Waker) -> Waker {
        waker
    }

    fn start_thread(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn open_socket(
        &self,
        _: &str,
    ) -> BoxFuture<'static, io::Result<Box<dyn AsyncStream + Send + Unpin>>> {
        Box::pin(async { Ok(Box::new(redis::connect().await?) as _) })
    }

    fn open_line(&self, _: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>> {
        unreachable!("no program uses the memory store")
    }
}
