//! A connection, and the steps that are sent on it.
//!
//! Steps that queue up behind a message in flight are sent together in the next message. On an idle
//! connection, a step is written before its caller continues, since the program may exit next.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, Error};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use super::answer::Answer;
use super::asked::{Asked, Reply};
use super::config::MysqlConfig;
use super::error::{explain, is_conflict, is_no_table, is_read_only};
use super::step::Step;
use crate::backend::reporter::Reporter;
use crate::backend::{BoxFuture, StoreError, StoreErrorKind, StoreResult};
use crate::util::task;
use crate::util::timeout::each_trip_within;

pub(super) struct Connection {
    config: Arc<MysqlConfig>,
    /// The runtime that the connection belongs to.
    home: Handle,
    state: Mutex<State>,
    closed: Notify,
    reporter: Reporter,
}

struct State {
    session: Session,
    waiting: VecDeque<Asked>,
    /// The replies that are outstanding. Delivered replies are removed lazily.
    unanswered: Vec<Arc<Reply>>,
    /// Whether the task that [enforces timeouts](Connection::limit) is running.
    is_timed: bool,
    /// When the database last completed a step.
    heard_at: Instant,
}

enum Session {
    Idle(Box<Conn>),
    Busy,
    Closed,
}

impl Connection {
    /// Opens a connection, which tells `reporter` when it is lost.
    pub(super) async fn open(config: &Arc<MysqlConfig>, reporter: Reporter) -> StoreResult<Self> {
        let opening = async {
            let mut conn = connect(config).await?;
            match conn.query_drop(config.tables.check()).await {
                // Stay connected if the tables are missing: the first request reports that.
                Err(Error::Server(error)) if is_no_table(&error) => Ok(conn),
                checked => checked.map(|()| conn),
            }
        };
        let limit = config.connect_timeout;
        let opened = each_trip_within(limit, Box::pin(opening).as_mut())
            .await
            .unwrap_or_else(|| Err(Error::Io(io::Error::from(io::ErrorKind::TimedOut).into())));
        let conn = opened.map_err(|error| explain(&error, &config.name))?;
        let state = State {
            session: Session::Idle(Box::new(conn)),
            waiting: VecDeque::new(),
            unanswered: Vec::new(),
            is_timed: false,
            heard_at: Instant::now(),
        };
        Ok(Self {
            config: Arc::clone(config),
            home: Handle::current(),
            state: Mutex::new(state),
            closed: Notify::new(),
            reporter,
        })
    }

    pub(super) fn config(&self) -> &MysqlConfig {
        &self.config
    }

    /// A connection that has long been idle counts as closed: a firewall may have dropped it.
    pub(super) fn is_open(&self) -> bool {
        let state = self.state();
        match state.session {
            Session::Idle(_) => state.heard_at.elapsed() < IDLE_AT_MOST,
            Session::Busy => true,
            Session::Closed => false,
        }
    }

    /// Closes the connection, which fails all pending and future steps.
    pub(super) fn close(&self) {
        let mut state = self.state();
        let session = std::mem::replace(&mut state.session, Session::Closed);
        let unanswered = std::mem::take(&mut state.unanswered);
        state.waiting.clear();
        drop(state);
        let text = format!("the connection to the database at {} is lost", self.config.name);
        let lost = StoreError::new(StoreErrorKind::Unavailable, text);
        unanswered.iter().for_each(|reply| reply.answer(Err(lost.clone())));
        if !matches!(session, Session::Closed) {
            self.closed.notify_one();
            self.reporter.closed();
        }
        // Dropping a `Conn` disconnects gracefully, which needs its runtime.
        let _context = self.home.enter();
        drop(session);
    }

    /// Sends `step` at the first poll, and resends it while `read` returns `Ok(None)`.
    ///
    /// The future uses no timer, because it may be polled while its runtime shuts down.
    pub(super) fn request<T: Send + 'static>(
        self: &Arc<Self>,
        step: Step,
        read: impl Fn(&Answer) -> StoreResult<Option<T>> + Send + 'static,
    ) -> BoxFuture<StoreResult<T>> {
        let (connection, step) = (Arc::clone(self), Arc::new(step));
        Box::pin(async move {
            let asked_at = Instant::now();
            loop {
                let answer = connection.send(&step, asked_at).await;
                let answer = answer.unwrap_or_else(|_| Err(connection.gone()))?;
                if let Some(answer) = read(&answer)? {
                    return Ok(answer);
                }
            }
        })
    }

    /// Sends a step and ignores its reply.
    pub(super) fn send_and_forget(self: &Arc<Self>, step: Step) {
        drop(self.send(&Arc::new(step), Instant::now()));
    }

    /// Writes a step, or queues it behind the steps in flight.
    fn send(
        self: &Arc<Self>,
        step: &Arc<Step>,
        asked_at: Instant,
    ) -> oneshot::Receiver<StoreResult<Answer>> {
        let (reply, answer) = Reply::new(asked_at);
        let mut state = self.state();
        if matches!(state.session, Session::Closed) {
            return answer;
        }
        state.unanswered.push(Arc::clone(&reply));
        state.waiting.push_back(Asked { step: Arc::clone(step), reply });
        let is_timed = std::mem::replace(&mut state.is_timed, true);
        let session = std::mem::replace(&mut state.session, Session::Busy);
        drop(state);
        if !is_timed {
            task::spawn_on(&self.home, Box::pin(Self::limit(Arc::downgrade(self))));
        }
        if let Session::Idle(conn) = session {
            self.start(conn);
        }
        answer
    }

    fn start(self: &Arc<Self>, conn: Box<Conn>) {
        let guard = BusyGuard { connection: Arc::clone(self), has_ended: false };
        let mut work: task::Work = Box::pin(async move {
            tokio::select! {
                biased;
                () = guard.connection.closed.notified() => {}
                () = guard.connection.work(conn) => {}
            }
            guard.end();
        });
        let _context = self.home.enter();
        // Poll once here to write the message: a spawned task might never run.
        if work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            task::spawn_on(&self.home, work);
        }
    }

    /// The task that fails steps when they time out. It exits once the connection stays idle.
    async fn limit(connection: Weak<Self>) {
        let mut was_idle = false;
        while let Some(next) = connection.upgrade().and_then(|it| it.fail_overdue(&mut was_idle)) {
            sleep_until(next).await;
        }
    }

    /// Fails overdue steps. Returns when to check again, or `None` after two idle checks in a row.
    fn fail_overdue(&self, was_idle: &mut bool) -> Option<Instant> {
        let limit = self.config.answers_within();
        let mut state = self.state();
        // Keep steps whose callers are gone: their timeout can still reveal a dead connection.
        state.unanswered.retain(|reply| !reply.is_answered());
        let is_late = |reply: &&Arc<Reply>| reply.asked_at.elapsed() >= limit;
        let (late, others): (Vec<_>, Vec<_>) = state.unanswered.iter().partition(is_late);
        let next = others.iter().map(|reply| reply.asked_at + limit).min();
        let is_silent = late.iter().any(|reply| state.heard_at < reply.asked_at);
        let late: Vec<_> = late.into_iter().cloned().collect();
        let is_idle = state.unanswered.is_empty();
        if std::mem::replace(was_idle, is_idle) && is_idle {
            state.is_timed = false;
            return None;
        }
        drop(state);
        let name = &self.config.name;
        let text = format!("the database at {name} did not answer within {limit:?}");
        let silence = StoreError::new(StoreErrorKind::Unavailable, text);
        late.iter().for_each(|reply| reply.answer(Err(silence.clone())));
        if is_silent {
            self.close();
        }
        next.or_else(|| Some(Instant::now() + limit))
    }

    /// Sends batches of queued steps until the queue is empty.
    async fn work(&self, mut conn: Box<Conn>) {
        let mut is_clean = true;
        loop {
            let mut batch = {
                let mut state = self.state();
                let mut bytes = 0;
                let fits = |asked: &&Asked| {
                    let fits = bytes < LARGE_MESSAGE;
                    bytes += asked.step.sql.len();
                    fits
                };
                let count = state.waiting.iter().take_while(fits).count();
                if count == 0 {
                    if matches!(state.session, Session::Busy) {
                        state.session = Session::Idle(conn);
                    }
                    return;
                }
                state.waiting.drain(..count).collect::<VecDeque<_>>()
            };
            match self.send_batch(&mut conn, &mut batch, is_clean).await {
                Ok(()) => is_clean = true,
                Err(Error::Server(error)) => {
                    is_clean = false;
                    let failed = batch.pop_front();
                    let again = failed.filter(|failed| {
                        let is_final = !is_conflict(&error) || failed.step.splits;
                        if is_final {
                            let error = Error::Server(error.clone());
                            failed.reply.answer(Err(explain(&error, &self.config.name)));
                        }
                        failed.reply.is_awaited()
                    });
                    let mut state = self.state();
                    state.heard_at = Instant::now();
                    while let Some(asked) = batch.pop_back() {
                        state.waiting.push_front(asked);
                    }
                    // Retry at once, but after the other steps: the row may stay locked a while.
                    state.waiting.extend(again);
                    drop(state);
                    if is_read_only(&error) {
                        // After a failover, a new connection may reach the new primary.
                        return self.close();
                    }
                }
                Err(error) => {
                    let error = explain(&error, &self.config.name);
                    batch.iter().for_each(|asked| asked.reply.answer(Err(error.clone())));
                    return self.close();
                }
            }
        }
    }

    /// Sends `batch` as one message, and delivers each step's reply. After an error, `batch`
    /// contains the failed step, followed by the steps that the database did not reach.
    async fn send_batch(
        &self,
        conn: &mut Conn,
        batch: &mut VecDeque<Asked>,
        is_clean: bool,
    ) -> Result<(), Error> {
        let steps = batch.iter().map(|asked| asked.step.sql.as_str());
        // A step that failed may have left a transaction open.
        let first = (!is_clean).then_some("ROLLBACK");
        let message = first.into_iter().chain(steps).collect::<Vec<_>>().join("; ");
        let mut results = conn.query_iter(message).await?;
        while let Some(asked) = batch.front() {
            let mut answer = Answer::default();
            let mut left = asked.step.results;
            while left > 0 {
                let has_rows = !results.columns_ref().is_empty();
                let is_last = results.is_empty();
                while let Some(row) = results.next().await? {
                    answer.add(row);
                }
                if has_rows {
                    left -= 1;
                } else if is_last {
                    return Err(Error::Driver(DriverError::PacketOutOfOrder));
                }
            }
            self.state().heard_at = Instant::now();
            if let Some(asked) = batch.pop_front() {
                asked.reply.answer(Ok(answer));
            }
        }
        Ok(())
    }

    fn gone(&self) -> StoreError {
        let text = format!("the connection to the database at {} is closed", self.config.name);
        StoreError::new(StoreErrorKind::Unavailable, text)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning is harmless: each change leaves the state consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that closes the connection if the sending task is dropped with its runtime. Otherwise
/// the pending steps would never get a reply.
struct BusyGuard {
    connection: Arc<Connection>,
    has_ended: bool,
}

impl BusyGuard {
    fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        if !self.has_ended {
            self.connection.close();
        }
    }
}

/// Opens a connection and applies `SESSION`, so that the server's defaults do not matter.
pub(super) async fn connect(config: &MysqlConfig) -> Result<Conn, Error> {
    let mut conn = Conn::new(config.server.clone()).await?;
    conn.query_drop(SESSION).await?;
    Ok(conn)
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connection").field(&self.config).finish()
    }
}

/// The session settings that the steps rely on. Times are in UTC. A statement fails after waiting a
/// second for a row lock, so it cannot take effect long after its client has gone.
const SESSION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ WRITE; \
    SET SESSION autocommit = 1, sql_mode = 'STRICT_ALL_TABLES', time_zone = '+00:00', \
    innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, wait_timeout = 28800";

/// How long a connection may be idle. Firewalls drop idle connections after a few minutes.
const IDLE_AT_MOST: Duration = Duration::from_secs(60);

/// The size in bytes at which a message takes no more steps. Far below the servers' limit.
const LARGE_MESSAGE: usize = 64 * 1024;
