//! Watching the nodes of this client, on the thread of the session.
//!
//! A waiter watches only the node ahead of its own, so a release wakes one process. A holder
//! watches its own node: if anyone else deletes that node, the hold is lost.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use zookeeper_client::{Error, OneshotWatcher};

use super::error::is_connection_error;
use super::nodes::NodeState;
use super::place;
use super::session::Session;
use crate::backend::{Events, Lock};

enum Next {
    /// Wait until the watched node changes, then check again.
    Wait(OneshotWatcher),
    Look,
    Stop,
}

/// Watches a node until it is released or gone. Keeps no session alive.
pub(super) async fn watch(session: Weak<Session>, lock: Lock, path: Arc<str>) {
    let state = session.upgrade().and_then(|session| session.node_state(&lock, &path));
    if matches!(state, Some(NodeState::Holding { .. })) {
        // Most holds end before this delay, which saves the watch request.
        sleep(WATCHED_AFTER).await;
    }
    loop {
        let Some(here) = session.upgrade().filter(|session| session.is_open()) else { return };
        let looked = match here.node_state(&lock, &path) {
            Some(NodeState::Holding { .. }) => look_at_own(&here, &lock, &path).await,
            Some(NodeState::Waiting { .. }) => look_at_previous(&here, &lock, &path).await,
            Some(NodeState::Creating { .. } | NodeState::Removing) | None => return,
        };
        drop(here);
        match looked {
            Ok(Next::Wait(watcher)) => {
                if !changes_in_time(&session, &lock, &path, watcher).await {
                    return Session::remove_abandoned(session, lock).await;
                }
            }
            Ok(Next::Look) => {}
            // Retry at once: the request itself waits for the reconnect.
            Err(error) if is_connection_error(&error) => {}
            // Do not give up: only this task removes the node if its owner disappears.
            Err(_) => sleep(RECHECK_INTERVAL).await,
            Ok(Next::Stop) => return,
        }
    }
}

/// Waits for `watcher` to fire. Returns `false` if the deadline of the owner's node passes first.
async fn changes_in_time(
    session: &Weak<Session>,
    lock: &Lock,
    path: &str,
    watcher: OneshotWatcher,
) -> bool {
    let mut changed = pin!(watcher.changed());
    loop {
        let state = session.upgrade().and_then(|session| session.node_state(lock, path));
        // A released node has no deadline: keep waiting until the watched node is deleted.
        let until =
            state.and_then(NodeState::until).unwrap_or_else(|| Instant::now() + RECHECK_INTERVAL);
        if timeout_at(until, &mut changed).await.is_ok() {
            return true;
        }
        match session.upgrade() {
            None => return true,
            Some(session) if session.expire_if_due(lock) => return false,
            Some(_) => {}
        }
    }
}

/// Watches the holder's own node, or reports the loss if the node is gone.
async fn look_at_own(session: &Session, lock: &Lock, path: &str) -> Result<Next, Error> {
    let (stat, watcher) = session.client.check_and_watch_stat(path).await?;
    if stat.is_some() {
        return Ok(Next::Wait(watcher));
    }
    if session.forget(lock, path) {
        session.reporter.tell(|events| events.replaced(&lock.key));
    }
    Ok(Next::Stop)
}

/// Watches the node ahead of the waiter's, or reports the grant if there is none.
async fn look_at_previous(session: &Arc<Session>, lock: &Lock, path: &str) -> Result<Next, Error> {
    let directory = session.directory(&lock.key);
    let queue = match session.client.list_children(&directory).await {
        Err(Error::NoNode) => Vec::new(),
        nodes => place::queue(nodes?),
    };
    let at = queue.iter().position(|place| place.name == path[directory.len() + 1..]);
    let previous = match at {
        None => {
            session.forget(lock, path);
            // The waiter's node is gone, so it must queue again.
            let tell =
                |events: &dyn Events| events.next_in_line(&lock.key, &lock.owner, Duration::ZERO);
            session.reporter.tell(tell);
            return Ok(Next::Stop);
        }
        Some(0) => {
            let holds = NodeState::Holding { until: session.lasts_until() };
            if session.keep(lock, path, holds, None).is_err() {
                return Ok(Next::Stop);
            }
            session.reporter.tell(|events| events.granted(&lock.key, &lock.owner));
            return Ok(Next::Look);
        }
        Some(at) => format!("{directory}/{}", queue[at - 1].name),
    };
    let (stat, watcher) = session.client.check_and_watch_stat(&previous).await?;
    Ok(if stat.is_some() { Next::Wait(watcher) } else { Next::Look })
}

/// How long a lock is held before its node is watched. An earlier deletion is noticed at that
/// point.
const WATCHED_AFTER: Duration = Duration::from_millis(50);

const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
