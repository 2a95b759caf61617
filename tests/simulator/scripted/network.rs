//! A network in front of the memory store, on which a test decides what happens to each request.
//!
//! It also leads to a [`RedisServer`], whose only fault is a restart.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::Waker;
use std::time::Duration;

use distlock::__simulator::{Action, Line, OwnerEvent, World, set_world};
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use distlock::testing::MemoryStore;
use futures_util::future::BoxFuture;
use redis::aio::AsyncStream;
use simulator::ReleaseOrder;
use tokio::runtime::Builder;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::connection::{Connection, LATENCY};
use crate::redis_server::RedisServer;
use crate::{KEY, LEASE, seconds};

/// What happens to a request. Each duration counts from when the request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The reply arrives, and the connection breaks before the client has handled it.
    CutAfterReply,
    /// The reply is ready in the poll that sends the request, as when another thread reads the socket.
    ImmediateReply,
    /// The connection breaks, and the request still arrives after this time.
    Late(Duration),
    /// The connection breaks, and the request never arrives.
    Lost,
    /// The request arrives. Then all connections break, and no new one opens for this time.
    Outage(Duration),
    /// The request arrives, and the connection breaks before the reply.
    ReplyLost,
    /// The request, and all behind it, arrive after this time.
    Slow(Duration),
    /// The reply, and all behind it, arrive after this time.
    SlowReply(Duration),
    /// Like `Late`, but the connection is silent for half a second before it breaks. The requests that
    /// are sent meanwhile are lost.
    Stuck(Duration),
    /// The request fails in the poll that sends it, and the connection stays open.
    Unsent,
}

/// Selects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// The next one with this name, as in `backend/memory/remote.rs`.
    Named(&'static str),
    /// The request with this index, counted from 0.
    Number(usize),
}

/// The network and the store.
#[derive(Clone)]
pub(crate) struct Network(Arc<Shared>);

struct Shared {
    store: MemoryStore,
    other: LockClient,
    redis: RedisServer,
    /// Since when the clock of the clients under test runs slow.
    slow_since: OnceLock<Instant>,
    state: Mutex<State>,
    /// The name of each request so far.
    sent: watch::Sender<Vec<&'static str>>,
    replied: Notify,
}

struct State {
    faults: Vec<(Request, Fault)>,
    connections: Vec<Weak<Connection>>,
    down_until: Instant,
    connect_time: Duration,
    /// When the last fault so far has ended, or will end.
    faults_end: Instant,
}

/// Runs a test in paused time. Fails if it still runs after a day, which takes a moment.
pub(crate) fn play<T>(test: impl AsyncFnOnce(Network) -> T) -> T {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let release_order = Rc::<RefCell<ReleaseOrder>>::default();
    let output = runtime.block_on(async {
        let start = Instant::now();
        let (faults, connections) = (Vec::new(), Vec::new());
        let state = Mutex::new(State {
            faults,
            connections,
            down_until: start,
            connect_time: 2 * LATENCY,
            faults_end: start,
        });
        let (store, sent) = (MemoryStore::new(), watch::Sender::default());
        // Built before the world is set, so that it bypasses the network.
        let other = builder_on(&store).build().unwrap();
        let (redis, slow_since, replied) = (RedisServer::start(), OnceLock::new(), Notify::new());
        let network =
            Network(Arc::new(Shared { store, other, redis, slow_since, state, sent, replied }));
        let dice = fastrand::Rng::with_seed(0).into();
        let release_order = Rc::clone(&release_order);
        set_world(Some(Rc::new(Scripted { network: network.clone(), start, dice, release_order })));
        tokio::select! {
            // The timer must not stand in for a missing wake-up of the test.
            biased;
            () = sleep(seconds(86_400)) => panic!("the test waits for what never happens"),
            output = test(network) => output,
        }
    });
    assert_eq!(release_order.borrow().breach(), None);
    drop(runtime);
    set_world(None);
    output
}

impl Network {
    pub(crate) fn store(&self) -> &MemoryStore {
        &self.0.store
    }

    pub(crate) fn redis(&self) -> &RedisServer {
        &self.0.redis
    }

    /// A builder for the client under test.
    pub(crate) fn builder(&self) -> LockClientBuilder {
        builder_on(&self.0.store)
    }

    /// The client under test, with both of its connections open.
    pub(crate) async fn client(&self) -> LockClient {
        self.builder().connect().await.unwrap()
    }

    /// The client of another process, which no fault strikes.
    pub(crate) fn other(&self) -> &LockClient {
        &self.0.other
    }

    /// Lets `fault` strike the next request with this `name` that has no fault yet.
    pub(crate) fn next(&self, name: &'static str, fault: Fault) {
        self.strike(Request::Named(name), fault);
    }

    pub(crate) fn strike(&self, request: Request, fault: Fault) {
        self.state().faults.push((request, fault));
    }

    /// Breaks all connections, and refuses new ones for this `time`.
    pub(crate) fn outage(&self, time: Duration) {
        let connections = {
            let mut state = self.state();
            state.down_until = Instant::now() + time;
            state.faults_end = state.faults_end.max(state.down_until);
            std::mem::take(&mut state.connections)
        };
        connections.iter().filter_map(Weak::upgrade).for_each(|connection| connection.close());
    }

    /// From now on, opening a connection takes this `time`.
    pub(crate) fn delay_connections(&self, time: Duration) {
        self.state().connect_time = time;
    }

    /// From now on, the clock of the clients under test loses 9 ms in each second of tokio's timers. That
    /// is within the library's margin for drift.
    pub(crate) fn slow_down_clock(&self) {
        self.0.slow_since.get_or_init(Instant::now);
    }

    /// The names of all requests so far.
    pub(crate) fn requests(&self) -> Vec<&'static str> {
        self.0.sent.borrow().clone()
    }

    /// Waits until `request` has been sent.
    pub(crate) fn sent(&self, request: Request) -> impl Future<Output = ()> + use<> {
        let mut sent = self.0.sent.subscribe();
        let before = sent.borrow().len();
        async move {
            let is_sent = |names: &Vec<&str>| match request {
                Request::Named(name) => names[before..].contains(&name),
                Request::Number(number) => names.len() > number,
            };
            sent.wait_for(is_sent).await.expect("the network outlasts the test");
        }
    }

    /// Waits until the client gets its next reply.
    pub(crate) async fn replied(&self) {
        self.0.replied.notified().await;
    }

    /// Waits until no fault has had an effect for this `time`.
    pub(crate) async fn calm_for(&self, time: Duration) {
        let start = Instant::now();
        let end = || self.state().faults_end.max(start) + time;
        while Instant::now() < end() {
            sleep_until(end()).await;
        }
    }

    /// Whether a fault has had an effect at `start`, or later.
    pub(crate) fn has_failed_since(&self, start: Instant) -> bool {
        self.state().faults_end >= start
    }

    /// Whether the store has a holder or a waiter of `key`.
    pub(crate) fn is_in_use(&self, key: &str) -> bool {
        let (holders, waiters) = self.0.store.__look(key);
        !holders.is_empty() || waiters > 0
    }

    /// Asserts that [`KEY`] is unused, once no fault has had an effect for this `time`.
    pub(crate) async fn expect_free_after(&self, time: Duration) {
        self.calm_for(time).await;
        assert!(self.state().faults.is_empty(), "a fault never struck: {:?}", self.requests());
        assert!(!self.is_in_use(KEY), "{:?} after {:?}", self.0.store.__look(KEY), self.requests());
    }

    /// Records a request, and returns its fault.
    pub(crate) fn meet(&self, name: &'static str) -> Option<Fault> {
        let selectors = [Request::Named(name), Request::Number(self.0.sent.borrow().len())];
        self.0.sent.send_modify(|names| names.push(name));
        let mut state = self.state();
        let at = state.faults.iter().position(|(request, _)| selectors.contains(request))?;
        let (_, fault) = state.faults.remove(at);
        state.faults_end = state.faults_end.max(Instant::now() + fault.length());
        Some(fault)
    }

    pub(crate) fn note_reply(&self) {
        self.0.replied.notify_waiters();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }
}

impl Fault {
    fn length(self) -> Duration {
        match self {
            Self::CutAfterReply
            | Self::ImmediateReply
            | Self::Lost
            | Self::ReplyLost
            | Self::Unsent => Duration::ZERO,
            Self::Late(time)
            | Self::Outage(time)
            | Self::Slow(time)
            | Self::SlowReply(time)
            | Self::Stuck(time) => time,
        }
    }
}

/// Waiters poll rarely, so that a test notices a missing wake-up.
fn builder_on(store: &MemoryStore) -> LockClientBuilder {
    let builder = LockClient::builder().memory_store(store.clone());
    builder.lease(LEASE).wait(LEASE).__poll_interval(seconds(12))
}

/// What the library sees of this network. All its threads are tasks of the test's runtime.
struct Scripted {
    network: Network,
    start: Instant,
    dice: RefCell<fastrand::Rng>,
    release_order: Rc<RefCell<ReleaseOrder>>,
}

impl World for Scripted {
    fn now(&self) -> Duration {
        let slow_for = self.network.0.slow_since.get().map_or(Duration::ZERO, Instant::elapsed);
        seconds(1_000) + self.start.elapsed() - slow_for * 9 / 1_000
    }

    fn draw(&self) -> u64 {
        self.dice.borrow_mut().u64(..)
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
        let socket = self.network.redis().open_socket();
        Box::pin(async { Ok(Box::new(socket) as _) })
    }

    fn open_line(&self, closed: Action) -> BoxFuture<'static, io::Result<Arc<dyn Line>>> {
        let network = self.network.clone();
        Box::pin(async move {
            let connect_time = network.state().connect_time;
            sleep(connect_time).await;
            if Instant::now() < network.state().down_until {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let connection = Connection::open(network.clone(), closed);
            network.state().connections.push(Arc::downgrade(&connection));
            Ok(connection as Arc<dyn Line>)
        })
    }

    fn see_owner(&self, owner: &Arc<str>, event: OwnerEvent) {
        self.release_order.borrow_mut().see(owner, event);
    }
}
