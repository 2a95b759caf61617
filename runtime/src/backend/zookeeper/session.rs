//! The ZooKeeper session of a client. All the client's locks end with it.
//!
//! The session runs on its own thread, so user code cannot delay its heartbeats, and it survives
//! lost connections. When the servers expire it, all its nodes are deleted, and the next request
//! opens a new session.

use std::fmt;
use std::io;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::runtime::{Handle, Runtime};
use zookeeper_client::{Client, SessionState};

use super::config::ZookeeperConfig;
use super::connect::connect;
use super::nodes::Nodes;
use crate::backend::toolkit::reporter::Reporter;
use crate::backend::{StoreError, StoreResult};
use crate::util::attempt::{Attempt, Report};
use crate::util::mutex::{Mutex, MutexGuard};
use crate::util::own_thread;
use crate::util::timeout::LastReply;

/// The session of one client.
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) config: Arc<ZookeeperConfig>,
    pub(super) reporter: Reporter,
    /// The runtime on the session's thread, which runs the watches.
    pub(super) home: Handle,
    /// This client's nodes, according to the replies so far.
    nodes: Mutex<Nodes>,
    /// Whether a request failed because the session expired or moved; `client` may not know yet.
    /// Relaxed: the flag guards no other data.
    pub(super) has_expired: AtomicBool,
    process: u32,
}

/// Holds the current session, and opens a new session on demand.
pub(super) struct Sessions {
    pub(super) config: Arc<ZookeeperConfig>,
    pub(super) reporter: Reporter,
    pub(super) last_reply: Arc<LastReply>,
    slot: Mutex<SessionSlot>,
}

enum SessionSlot {
    Open(Arc<Session>),
    Opening(Attempt<StoreResult<Arc<Session>>>, u32),
    None,
}

impl Sessions {
    pub(super) fn new(config: ZookeeperConfig) -> Self {
        let (config, reporter) = (Arc::new(config), Reporter::default());
        Self { config, reporter, last_reply: Arc::default(), slot: Mutex::new(SessionSlot::None) }
    }

    /// The session, if it has not ended.
    pub(super) fn current(&self) -> Option<Arc<Session>> {
        match &*self.slot.lock() {
            SessionSlot::Open(session) if session.is_open() => Some(Arc::clone(session)),
            _ => None,
        }
    }

    /// Returns the current session, or opens a new one. Concurrent callers share one attempt. It
    /// runs on the session's thread, because callers may be cancelled or their runtimes blocked.
    pub(super) async fn open(self: Arc<Self>) -> StoreResult<Arc<Session>> {
        let mut failure = None;
        let attempt = {
            let mut slot = self.slot.lock();
            match &*slot {
                SessionSlot::Open(session) if session.is_open() => return Ok(Arc::clone(session)),
                SessionSlot::Opening(attempt, by) if *by == process::id() => attempt.clone(),
                _ => {
                    check_fork()?;
                    let (report, attempt) = Attempt::new();
                    let ended = std::mem::replace(
                        &mut *slot,
                        SessionSlot::Opening(attempt.clone(), process::id()),
                    );
                    drop(slot);
                    drop(ended);
                    // A failure drops `report`, which ends the attempt.
                    failure = self.spawn_thread(report).err();
                    attempt
                }
            }
        };
        if let Some(opened) = attempt.clone().outcome().await {
            return opened;
        }
        let mut slot = self.slot.lock();
        if matches!(&*slot, SessionSlot::Opening(other, _) if other.is_same_as(&attempt)) {
            *slot = SessionSlot::None;
        }
        let cause = failure.map(|error| format!(": {error}")).unwrap_or_default();
        Err(StoreError::transient(format!(
            "cannot start a thread for the ZooKeeper session{cause}"
        )))
    }

    fn spawn_thread(
        self: &Arc<Self>,
        report: Report<StoreResult<Arc<Session>>>,
    ) -> io::Result<Handle> {
        let (sessions, config, reporter) =
            (Arc::downgrade(self), Arc::clone(&self.config), self.reporter.clone());
        let live = move |runtime: &Runtime| {
            // `zookeeper-client` logs.
            own_thread::mute();
            runtime.block_on(async {
                let opened = Session::open(config, reporter.clone()).await;
                let states = opened.as_ref().ok().map(|session| session.client.state_watcher());
                if let Some(sessions) = sessions.upgrade() {
                    let slot = opened
                        .as_ref()
                        .map_or(SessionSlot::None, |it| SessionSlot::Open(Arc::clone(it)));
                    let opening = std::mem::replace(&mut *sessions.slot.lock(), slot);
                    drop(opening);
                }
                report.tell(opened);
                let Some(mut states) = states else { return };
                // Run until the session expires, or its last user is gone and the servers know.
                loop {
                    let state = states.changed().await;
                    if state != SessionState::Disconnected {
                        // Holders and waiters must recheck, on a new session if needed.
                        reporter.closed();
                    }
                    if state.is_terminated() {
                        return;
                    }
                }
            });
        };
        own_thread::start("distlock-zk", live)
    }
}

impl Session {
    /// Opens a session. Must be called on the session's thread.
    async fn open(config: Arc<ZookeeperConfig>, reporter: Reporter) -> StoreResult<Arc<Self>> {
        let client = connect(&config).await?;
        Ok(Arc::new(Self {
            client,
            nodes: Mutex::new(Nodes::under(&config.root)),
            config,
            reporter,
            home: Handle::current(),
            has_expired: AtomicBool::new(false),
            process: process::id(),
        }))
    }

    pub(super) fn is_open(&self) -> bool {
        let has_ended =
            self.has_expired.load(Ordering::Relaxed) || self.client.state().is_terminated();
        !has_ended && self.process == process::id()
    }

    pub(super) fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock()
    }
}

/// Fails if the process forked after using ZooKeeper. One thread serves the connections of all
/// sessions, and a forked child does not inherit it.
fn check_fork() -> StoreResult<()> {
    // Relaxed: a forked child sees all memory as it was at the fork.
    static USED_BY: AtomicU32 = AtomicU32::new(0);
    let me = process::id();
    match USED_BY.compare_exchange(0, me, Ordering::Relaxed, Ordering::Relaxed) {
        Err(other) if other != me => Err(StoreError::permanent(
            "ZooKeeper was used before this process forked, and a child does not inherit its \
             threads: fork first, or start a separate program",
        )),
        _ => Ok(()),
    }
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.config.fmt(f)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.client.session_id()).field(&self.config).finish()
    }
}
