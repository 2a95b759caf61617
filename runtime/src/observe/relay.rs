//! Calls the program's subscriber and recorder on behalf of the threads that keep locks alive.
//!
//! Those threads are in no span, so an event loses none on its way.

use std::collections::VecDeque;
use std::{process, thread};

use tokio::sync::Notify;

use super::guarded::guarded;
use crate::util::mutex::Mutex;
use crate::util::own_thread;

struct Queue {
    reports: VecDeque<Box<dyn FnOnce() + Send>>,
    dropped: usize,
    /// The id of the process whose thread empties the queue, or 0. A forked child has no thread.
    process: u32,
}

/// Runs `report` now if the calling thread may block. Otherwise queues it, or drops it if the queue
/// is full.
pub(super) fn run(report: impl FnOnce() + Send + 'static) {
    if !own_thread::is_current() {
        return report();
    }
    let mut queue = QUEUE.lock();
    if queue.reports.len() < CAPACITY {
        queue.reports.push_back(Box::new(report));
    } else {
        queue.dropped += 1;
    }
    // If no thread can be started, the next report tries again.
    let thread = thread::Builder::new().name("distlock-events".to_owned());
    if queue.process != process::id() && thread.spawn(empty_queue).is_ok() {
        queue.process = process::id();
    }
}

/// Waits until the queued reports have run.
pub(crate) async fn flush() {
    let emptied = EMPTIED.notified();
    if QUEUE.lock().process == process::id() {
        emptied.await;
    }
}

fn empty_queue() {
    while let Some(report) = next_report() {
        guarded(report);
    }
}

fn next_report() -> Option<Box<dyn FnOnce() + Send>> {
    let mut queue = QUEUE.lock();
    if queue.reports.is_empty() {
        #[cfg(feature = "tracing")]
        if let dropped @ 1.. = std::mem::take(&mut queue.dropped) {
            let text =
                "log events were dropped, because the subscriber or the recorder was blocked";
            return Some(Box::new(move || tracing::warn!(distlock.events = dropped, "{text}")));
        }
        queue.process = 0;
        // Under the mutex, or it could wake a flush that waits for the next thread.
        EMPTIED.notify_waiters();
    }
    queue.reports.pop_front()
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { reports: VecDeque::new(), dropped: 0, process: 0 });
static EMPTIED: Notify = Notify::const_new();

const CAPACITY: usize = 1024;
