//! Records the faults of a round, and decides which errors they explain.
//!
//! An error needs a cause that a user would accept: a fault must have struck the `LockClient` or the
//! runtime of the call, near the time of the call.

use std::thread;
use std::time::{Duration, Instant};

use distlock::{LockError, LockErrorKind};

#[derive(Debug, Default)]
pub(crate) struct Faults {
    kills: Vec<Kill>,
    /// The `LockClient` whose shutdown has begun in the middle of the burst.
    pub(crate) shut_down: Option<usize>,
    /// Whether the drop of the second runtime has begun.
    pub(crate) is_second_runtime_dropped: bool,
}

/// A server has closed connections of one `LockClient`.
#[derive(Debug)]
struct Kill {
    client: usize,
    /// `None` until the server has replied.
    ended_at: Option<Instant>,
}

/// Who makes a call, and since when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    /// The number of the call's `LockClient` in its round.
    pub(crate) client: usize,
    /// When a call began that does not retry a failed request. `None` for a call that waits for its lock,
    /// and so must outlast a killed connection.
    pub(crate) tries_once_since: Option<Instant>,
}

impl Faults {
    /// Call this before the kill is sent, because a call can fail before the server's reply is read.
    pub(crate) fn kill_begins(&mut self, client: usize) {
        self.kills.push(Kill { client, ended_at: None });
    }

    /// Ends the latest kill. It explains nothing unless it has closed some `connections`.
    pub(crate) fn kill_ends(&mut self, connections: u64, at: Instant) {
        let kill = self.kills.pop().expect("a kill has begun");
        if connections > 0 {
            self.kills.push(Kill { ended_at: Some(at), ..kill });
        }
    }

    /// Whether a fault explains why `call` has just returned `error` on this thread.
    pub(crate) fn explain(&self, call: Call, error: &LockError) -> bool {
        match error.kind() {
            LockErrorKind::ShutDown => self.shut_down == Some(call.client),
            LockErrorKind::Backend if error.is_retryable() => {
                let is_on_second_runtime = thread::current().name() == Some(SECOND_RUNTIME);
                self.is_second_runtime_dropped && is_on_second_runtime || self.has_killed(call)
            }
            _ => false,
        }
    }

    /// Whether a connection of the call's `LockClient` was killed during the call, or shortly before it.
    pub(crate) fn has_killed(&self, call: Call) -> bool {
        let Some(began_at) = call.tries_once_since else { return false };
        let is_near = |kill: &Kill| kill.ended_at.is_none_or(|at| began_at < at + NOTICED_WITHIN);
        self.kills.iter().any(|kill| kill.client == call.client && is_near(kill))
    }
}

/// The name of the threads of the runtime that a round may drop.
pub(crate) const SECOND_RUNTIME: &str = "second runtime";

/// How long a `LockClient` may need to notice that a connection is closed, on a busy machine and with
/// random sleeps around its mutexes.
const NOTICED_WITHIN: Duration = Duration::from_millis(500);

#[test]
fn killed_connection_explains_only_a_try_of_its_client_near_that_time() {
    let (mut faults, now) = (Faults::default(), Instant::now());
    for (client, connections) in [(0, 1), (1, 0)] {
        faults.kill_begins(client);
        faults.kill_ends(connections, now);
    }
    let explains = |client, tries_once_since, kind| {
        faults.explain(Call { client, tries_once_since }, &LockError::from_kind(kind))
    };

    assert!(explains(0, Some(now), LockErrorKind::Backend));
    assert!(!explains(0, Some(now), LockErrorKind::Lost { completed: false }));
    assert!(!explains(0, Some(now + NOTICED_WITHIN), LockErrorKind::Backend), "it began later");
    assert!(!explains(0, None, LockErrorKind::Backend), "it should have retried");
    assert!(!explains(1, Some(now), LockErrorKind::Backend), "it had no connection to kill");
    assert!(!explains(2, Some(now), LockErrorKind::Backend), "it is another client");
}

#[test]
fn shutdown_and_dropped_runtime_explain_only_their_own_calls() {
    let faults = Faults { shut_down: Some(0), is_second_runtime_dropped: true, kills: Vec::new() };
    let explains = |client, kind| {
        faults.explain(Call { client, tries_once_since: None }, &LockError::from_kind(kind))
    };

    assert!(explains(0, LockErrorKind::ShutDown));
    assert!(!explains(1, LockErrorKind::ShutDown));
    assert!(!explains(1, LockErrorKind::Backend), "this thread belongs to no dropped runtime");
}
