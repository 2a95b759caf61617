//! Runs `LockClient`s in paused time, with their own threads as tasks.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use distlock::__simulator::{Action, Line, World, set_world};
use fastrand::Rng;
use futures_util::future::BoxFuture;
use redis::aio::AsyncStream;
use tokio::runtime::{Builder, LocalOptions};
use tokio::time::{Instant, timeout};

pub(crate) fn paused<T>(test: impl Future<Output = T>) -> T {
    paused_with_seed(0, test)
}

pub(crate) fn paused_with_seed<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let mut builder = Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build_local(LocalOptions::default());
    let output = runtime.unwrap().block_on(async {
        let random = RefCell::new(Rng::with_seed(seed));
        set_world(Some(Rc::new(Paused { start: Instant::now(), random })));
        timeout(Duration::from_hours(24), test).await.expect("the test ends")
    });
    set_world(None);
    output
}

struct Paused {
    start: Instant,
    random: RefCell<Rng>,
}

impl World for Paused {
    fn now(&self) -> Duration {
        Duration::from_secs(1_000) + self.start.elapsed()
    }

    fn draw(&self) -> u64 {
        self.random.borrow_mut().u64(..)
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
        unreachable!("these tests use no Redis")
    }

    fn open_line(&self, _: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>> {
        unreachable!("these tests use no memory store")
    }
}
