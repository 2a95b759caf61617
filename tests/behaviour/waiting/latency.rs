//! Puts the memory store at a distance, so that round trips count in paused time.

use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use distlock::__simulator::{Action, Line, World, set_world};
use futures_util::future::BoxFuture;
use redis::aio::AsyncStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// Applies to the clients that the test makes from now on, until its thread ends.
pub(super) fn set_round_trip(round_trip: Duration) {
    set_conditions(Conditions { round_trip, slots: None, clock_slowdown: 1 });
}

/// Like [`set_round_trip`], with further conditions.
pub(super) fn set_conditions(conditions: Conditions) {
    set_world(Some(Rc::new(Distance { start: Instant::now(), conditions, draws: Cell::new(0) })));
}

pub(super) struct Conditions {
    pub(super) round_trip: Duration,
    /// How many acquires may be in flight on a connection, if that is bounded as on a database.
    pub(super) slots: Option<u32>,
    /// How many times slower than tokio's clock the clock of a `LockClient` runs.
    pub(super) clock_slowdown: u32,
}

struct Distance {
    start: Instant,
    conditions: Conditions,
    draws: Cell<u64>,
}

struct SlowLine {
    /// The messages of both directions, and when each was sent.
    messages: mpsc::UnboundedSender<(Instant, Action)>,
    kept: Mutex<Vec<Arc<dyn Send + Sync>>>,
    slots: Option<u32>,
}

impl World for Distance {
    fn now(&self) -> Duration {
        Duration::from_secs(1_000) + self.start.elapsed() / self.conditions.clock_slowdown
    }

    fn draw(&self) -> u64 {
        let count = self.draws.replace(self.draws.get() + 1);
        BuildHasherDefault::<DefaultHasher>::new().hash_one(count)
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
        panic!("only the memory store runs in paused time")
    }

    fn open_line(&self, _closed: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>> {
        let (messages, mut in_flight) = mpsc::unbounded_channel();
        let line = SlowLine { messages, kept: Mutex::default(), slots: self.conditions.slots };
        let delay = self.conditions.round_trip / 2;
        tokio::spawn(async move {
            while let Some((sent_at, arrive)) = in_flight.recv().await {
                sleep_until(sent_at + delay).await;
                arrive();
            }
        });
        Box::pin(async { Ok(Arc::new(line) as Arc<dyn Line>) })
    }
}

// A message has no receiver only if its caller has left, or the test has ended.
impl Line for SlowLine {
    fn is_open(&self) -> bool {
        true
    }

    fn silent_for(&self) -> Duration {
        Duration::ZERO
    }

    fn retire(&self) {}

    fn slots(&self) -> Option<u32> {
        self.slots
    }

    fn send(
        &self,
        _name: &'static str,
        _owners: Vec<Arc<str>>,
        execute: Action,
    ) -> BoxFuture<'static, io::Result<()>> {
        let (messages, (reply, replied)) = (self.messages.clone(), oneshot::channel());
        self.push(Box::new(move || {
            execute();
            drop(messages.send((Instant::now(), Box::new(move || _ = reply.send(())))));
        }));
        Box::pin(async { replied.await.map_err(io::Error::other) })
    }

    fn push(&self, deliver: Action) {
        drop(self.messages.send((Instant::now(), deliver)));
    }

    fn keep(&self, state: Arc<dyn Send + Sync>) {
        self.kept.lock().unwrap().push(state);
    }
}
