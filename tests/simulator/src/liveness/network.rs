//! The network and the disk between the `LockClient`s and the store, in paused time.
//!
//! They delay messages and lose none. The rest of the simulator has a network that also fails.

use std::cell::RefCell;
use std::future::ready;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use distlock::__simulator::{Action, Line, MYSQL_SLOTS, OwnerEvent, POSTGRES_SLOTS, World};
use fastrand::Rng;
use futures_util::future::BoxFuture;
use redis::aio::AsyncStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep_until};

use super::link::Link;
use crate::ReleaseOrder;

#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    /// How many acquires a `LockClient` may have in flight, if the store limits that.
    pub(super) limit: Option<u32>,
    /// How long each write takes. The writes of one connection take turns.
    pub(super) commit_ms: u64,
    /// Whether the connections take turns too, and so share the store's capacity.
    is_shared: bool,
    one_way_ms: u64,
    event: Event,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    LatencyChanges {
        at_ms: u64,
        one_way_ms: u64,
    },
    None,
    /// No message arrives during this period, which is shorter than `response_timeout`.
    Stall {
        from_ms: u64,
        until_ms: u64,
    },
}

/// The paused clock, in milliseconds since the start of the run.
#[derive(Clone, Copy)]
pub(super) struct Clock(Instant);

/// What the `LockClient`s see in place of the real world. Their tasks run on tokio's scheduler.
pub(super) struct Surroundings {
    store: Store,
    clock: Clock,
    rng: RefCell<Rng>,
}

/// The store, and the way to it.
enum Store {
    Memory(Network, Turns),
    Redis(Vec<Rc<Link>>),
}

/// Held during each write, if the connections share the store. It serves them in order of arrival.
type Turns = Option<Arc<tokio::sync::Mutex<()>>>;

struct Connection {
    requests: Lane,
    replies: Lane,
    heard_at: Arc<Mutex<Instant>>,
    kept: Mutex<Vec<Arc<dyn Send + Sync>>>,
}

/// One direction of a connection, in which messages keep their order.
#[derive(Clone)]
struct Lane {
    network: Network,
    clock: Clock,
    messages: mpsc::UnboundedSender<Message>,
}

struct Message {
    arrival_ms: u64,
    work_ms: u64,
    effect: Action,
}

impl Network {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (limit, commit_ms) = match rng.u8(..8) {
            // Like Redis.
            0 => (None, 0),
            // Like PostgreSQL. Concurrent acquires share a commit, so it only adds to the latency.
            1 => (Some(POSTGRES_SLOTS), 0),
            _ => (Some(MYSQL_SLOTS), pick(rng, &[0, 2, 5, 10])),
        };
        let at_ms = rng.u64(100..700);
        let event = match rng.u8(..3) {
            0 => Event::None,
            1 => Event::LatencyChanges { at_ms, one_way_ms: pick(rng, &[1, 20, 75, 150]) },
            _ => Event::Stall { from_ms: at_ms, until_ms: at_ms + rng.u64(100..900) },
        };
        let one_way_ms = pick(rng, &[0, 1, 1, 1, 5, 20, 75]);
        Self { limit, commit_ms, is_shared: false, one_way_ms, event }
    }

    /// A nearby store whose capacity all connections share, and which stalls during `stall_ms`.
    pub(super) fn draw_shared(rng: &mut Rng, stall_ms: Range<u64>) -> Self {
        Self {
            limit: pick(rng, &[None, None, Some(POSTGRES_SLOTS), Some(MYSQL_SLOTS)]),
            commit_ms: pick(rng, &[10, 20, 25]),
            is_shared: true,
            one_way_ms: 1,
            event: Event::Stall { from_ms: stall_ms.start, until_ms: stall_ms.end },
        }
    }

    /// When a message arrives that is sent at `sent_ms`.
    pub(super) fn arrival_ms(&self, sent_ms: u64) -> u64 {
        let arrival_ms = sent_ms + self.one_way_ms;
        match self.event {
            Event::LatencyChanges { at_ms, one_way_ms } if sent_ms >= at_ms => sent_ms + one_way_ms,
            Event::Stall { from_ms, until_ms } if arrival_ms >= from_ms => arrival_ms.max(until_ms),
            _ => arrival_ms,
        }
    }

    /// The longest round trip of a write on an idle connection, a stall aside.
    pub(super) fn longest_trip_ms(&self) -> u64 {
        let one_way_ms = match self.event {
            Event::LatencyChanges { one_way_ms, .. } => one_way_ms.max(self.one_way_ms),
            Event::None | Event::Stall { .. } => self.one_way_ms,
        };
        2 * one_way_ms + self.commit_ms
    }

    pub(super) fn stall_ms(&self) -> u64 {
        if let Event::Stall { from_ms, until_ms } = self.event { until_ms - from_ms } else { 0 }
    }
}

impl Clock {
    pub(super) fn now_ms(self) -> u64 {
        self.0.elapsed().as_millis() as u64
    }

    pub(super) async fn until(self, time_ms: u64) {
        if time_ms > self.now_ms() {
            sleep_until(self.0 + Duration::from_millis(time_ms)).await;
        }
    }
}

/// Runs `play`, and panics if a `LockClient` has broken the [`ReleaseOrder`] meanwhile.
pub(super) fn in_paused_time<T>(play: impl AsyncFnOnce(Clock) -> T) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    RELEASE_ORDER.set(ReleaseOrder::default());
    let output = LocalSet::new().block_on(&runtime, async { play(Clock(Instant::now())).await });
    RELEASE_ORDER.with_borrow(|order| assert_eq!(order.breach(), None));
    output
}

pub(super) fn pick<T: Copy>(rng: &mut Rng, among: &[T]) -> T {
    among[rng.usize(..among.len())]
}

impl Surroundings {
    pub(super) fn new(network: Network, clock: Clock) -> Self {
        let turns = network.is_shared.then(Arc::default);
        Self { store: Store::Memory(network, turns), clock, rng: RefCell::new(Rng::with_seed(0)) }
    }

    pub(super) fn of_redis(links: Vec<Rc<Link>>, clock: Clock) -> Self {
        Self { store: Store::Redis(links), clock, rng: RefCell::new(Rng::with_seed(0)) }
    }
}

impl World for Surroundings {
    fn now(&self) -> Duration {
        // The library takes a time of zero for "long ago", so the machine has booted earlier.
        Duration::from_secs(1_000) + self.clock.0.elapsed()
    }

    fn draw(&self) -> u64 {
        self.rng.borrow_mut().u64(..)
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
        address: &str,
    ) -> BoxFuture<'static, io::Result<Box<dyn AsyncStream + Send + Unpin>>> {
        let Store::Redis(links) = &self.store else { unreachable!("the store is in memory") };
        let link = links.iter().find(|link| link.address == address).expect("a known server");
        Box::pin(ready(link.connect()))
    }

    fn open_line(&self, _closed: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>> {
        let Store::Memory(network, turns) = &self.store else { unreachable!("the store is Redis") };
        let connection = Connection {
            requests: Lane::new(*network, self.clock, turns.clone()),
            replies: Lane::new(*network, self.clock, None),
            heard_at: Arc::new(Mutex::new(Instant::now())),
            kept: Mutex::default(),
        };
        Box::pin(async { Ok(Arc::new(connection) as _) })
    }

    fn see_owner(&self, owner: &Arc<str>, event: OwnerEvent) {
        RELEASE_ORDER.with_borrow_mut(|order| order.see(owner, event));
    }
}

impl Line for Connection {
    fn is_open(&self) -> bool {
        true
    }

    fn silent_for(&self) -> Duration {
        self.heard_at.lock().expect("no thread panics").elapsed()
    }

    fn retire(&self) {}

    fn slots(&self) -> Option<u32> {
        self.requests.network.limit
    }

    fn send(
        &self,
        name: &'static str,
        _owners: Vec<Arc<str>>,
        execute: Action,
    ) -> BoxFuture<'static, io::Result<()>> {
        let (replies, (reply, replied)) = (self.replies.clone(), oneshot::channel());
        let work_ms = if name == "inspect" { 0 } else { replies.network.commit_ms };
        let heard_at = Arc::clone(&self.heard_at);
        let hear = move || {
            *heard_at.lock().expect("no thread panics") = Instant::now();
            // The caller may have left.
            let _ = reply.send(());
        };
        let effect = move || {
            execute();
            replies.carry(0, Box::new(hear));
        };
        self.requests.carry(work_ms, Box::new(effect));
        Box::pin(async { replied.await.map_err(io::Error::other) })
    }

    fn push(&self, deliver: Action) {
        self.replies.carry(0, deliver);
    }

    fn keep(&self, state: Arc<dyn Send + Sync>) {
        self.kept.lock().expect("no thread panics").push(state);
    }
}

impl Lane {
    fn new(network: Network, clock: Clock, turns: Turns) -> Self {
        let (messages, mut in_transit) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(Message { arrival_ms, work_ms, effect }) = in_transit.recv().await {
                let mut _turn = None;
                if let Some(turns) = &turns {
                    clock.until(arrival_ms).await;
                    _turn = Some(turns.lock().await);
                }
                clock.until(arrival_ms.max(clock.now_ms()) + work_ms).await;
                effect();
            }
        });
        Self { network, clock, messages }
    }

    fn carry(&self, work_ms: u64, effect: Action) {
        let arrival_ms = self.network.arrival_ms(self.clock.now_ms());
        // This fails only while the runtime shuts down, after the last call.
        let _ = self.messages.send(Message { arrival_ms, work_ms, effect });
    }
}

thread_local! {
    static RELEASE_ORDER: RefCell<ReleaseOrder> = RefCell::default();
}
