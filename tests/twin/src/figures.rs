//! The figures of the run on this thread. `README.md` says what each one means.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) type Figures = BTreeMap<String, f64>;

#[derive(Default)]
struct Tally {
    counts: BTreeMap<&'static str, usize>,
    times: BTreeMap<&'static str, Vec<Duration>>,
}

pub(crate) fn add(figure: &'static str, count: impl Into<usize>) {
    TALLY.with_borrow_mut(|tally| *tally.counts.entry(figure).or_default() += count.into());
}

/// Adds a sample to a figure that is a mean time.
pub(crate) fn add_time(figure: &'static str, time: Duration) {
    TALLY.with_borrow_mut(|tally| tally.times.entry(figure).or_default().push(time));
}

/// Returns the figures so far, and starts again from nothing.
pub(crate) fn take() -> Figures {
    let Tally { counts, times } = TALLY.take();
    let counts = counts.into_iter().map(|(figure, count)| (figure, count as f64));
    let means = times.into_iter().map(|(figure, times)| {
        let mean = times.iter().sum::<Duration>().div_f64(times.len() as f64);
        (figure, (mean.as_secs_f64() * 1e3).round())
    });
    counts.chain(means).map(|(figure, value)| (figure.to_owned(), value)).collect()
}

pub(crate) fn is_better_if_higher(figure: &str) -> bool {
    figure.starts_with("served")
}

/// Whether `figure` counts damage to a service's data.
pub(crate) fn is_harm(figure: &str) -> bool {
    ["overlaps", "overtaken", "torn", "doubled"].contains(&figure)
}

pub(crate) fn is_time(figure: &str) -> bool {
    figure.ends_with("_ms")
}

thread_local! {
    static TALLY: RefCell<Tally> = RefCell::default();
}
