//! What the services do under their locks, and the harms that it can suffer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::figures::{add, add_time};
use crate::time::now;

/// The data that all instances share.
#[derive(Default)]
pub(crate) struct Database {
    /// The rows that a function is writing.
    pub(crate) writers: BTreeSet<u32>,
    /// When the last write to each row takes effect.
    written_at: BTreeMap<u32, Duration>,
    pub(crate) begun_ticks: BTreeSet<Duration>,
    pub(crate) finished_ticks: BTreeSet<Duration>,
}

/// Work that counts as torn unless it is finished.
pub(crate) struct Unfinished {
    is_torn: bool,
}

struct Writer(u32);

/// Begins a run on this thread.
pub(crate) fn start() {
    DATABASE.take();
}

pub(crate) fn database<T>(access: impl FnOnce(&mut Database) -> T) -> T {
    DATABASE.with_borrow_mut(access)
}

/// Awaits a call, and counts it under `figure` if it succeeds within the caller's `patience`.
pub(crate) async fn answer<E>(
    figure: &'static str,
    patience: Duration,
    call: impl Future<Output = Result<(), E>>,
) -> bool {
    let asked = Instant::now();
    let is_served = matches!(timeout(patience, call).await, Ok(Ok(())));
    add(figure, is_served);
    add_time("answer_ms", asked.elapsed());
    is_served
}

/// A write to a row, for a call that was `asked` for earlier. It takes effect after `time`, even if its
/// sender has left.
pub(crate) async fn write(row: u32, asked: Instant, time: Duration) {
    let (whole, _writer) = (Unfinished::begin("start_ms", asked), Writer(row));
    let overlaps = !database(|it| it.writers.insert(row));
    let earlier = database(|it| it.written_at.insert(row, now() + time));
    add("overlaps", overlaps);
    add("overtaken", !overlaps && earlier.is_some_and(|earlier| now() < earlier));
    sleep(time).await;
    whole.finish();
}

impl Unfinished {
    /// Counts the delay since the work was `asked` for under `figure`.
    pub(crate) fn begin(figure: &'static str, asked: Instant) -> Self {
        add_time(figure, asked.elapsed());
        Self { is_torn: true }
    }

    pub(crate) fn finish(mut self) {
        self.is_torn = false;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        add("torn", self.is_torn);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        database(|it| it.writers.remove(&self.0));
    }
}

thread_local! {
    static DATABASE: RefCell<Database> = RefCell::default();
}
