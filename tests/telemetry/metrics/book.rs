//! Metrics recorders for tests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use metrics::{
    Counter, CounterFn, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};

/// A recorder that keeps all values, by series.
#[derive(Clone, Debug, Default)]
pub(crate) struct Book {
    series: Arc<Mutex<BTreeMap<String, Vec<f64>>>>,
    /// The described metrics, with their units.
    described: Arc<Mutex<BTreeMap<String, Option<Unit>>>>,
    /// How long recording a histogram value blocks the thread.
    blocks_for: Duration,
}

impl Book {
    /// A recorder that blocks on each histogram value.
    pub(crate) fn slow(blocks_for: Duration) -> Self {
        Self { blocks_for, ..Self::default() }
    }

    /// Each counter with its labels and its total.
    pub(crate) fn counts(&self) -> Vec<String> {
        let series = lock(&self.series);
        let counters = series.iter().filter(|(text, _)| text.contains("_total"));
        counters.map(|(text, values)| format!("{text} {}", values.iter().sum::<f64>())).collect()
    }

    /// The values of one histogram, in order.
    pub(crate) fn values(&self, series: &str) -> Vec<f64> {
        lock(&self.series).get(series).cloned().unwrap_or_default()
    }

    /// How many series there are.
    pub(crate) fn len(&self) -> usize {
        lock(&self.series).len()
    }

    pub(crate) fn described(&self) -> Vec<(String, Option<Unit>)> {
        lock(&self.described).clone().into_iter().collect()
    }

    fn series(&self, key: &Key) -> Arc<Series> {
        let mut text = key.name().to_owned();
        key.labels().for_each(|label| text += &format!(" {}={}", label.key(), label.value()));
        Arc::new(Series { book: self.clone(), text })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Series {
    book: Book,
    text: String,
}

impl CounterFn for Series {
    fn increment(&self, value: u64) {
        self.record(value as f64);
    }

    fn absolute(&self, _: u64) {
        unreachable!("each event is counted");
    }
}

impl HistogramFn for Series {
    fn record(&self, value: f64) {
        thread::sleep(self.book.blocks_for);
        lock(&self.book.series).entry(self.text.clone()).or_default().push(value);
    }
}

impl Recorder for Book {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, _: SharedString) {
        lock(&self.described).insert(key.as_str().to_owned(), unit);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        self.describe_counter(key, unit, text);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, text: SharedString) {
        self.describe_counter(key, unit, text);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.series(key))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        unreachable!(
            "gauges are recorded on a thread of their own, which has no recorder of a test"
        );
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.series(key))
    }
}

/// A recorder that panics in every method.
pub(crate) struct Broken;

impl Recorder for Broken {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {
        panic!("of the recorder");
    }

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {
        panic!("of the recorder");
    }

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {
        panic!("of the recorder");
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        panic!("of the recorder");
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        panic!("of the recorder");
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        panic!("of the recorder");
    }
}
