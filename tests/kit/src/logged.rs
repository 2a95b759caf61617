//! Collects what is logged through `tracing`, in the whole process or on one thread.
//!
//! The driver logs from a thread of its own, which only a global subscriber hears. So a test that calls
//! [`listen`] needs [a process of its own](crate::ran_in_own_process). A [`ThreadLog`] needs none.

use std::fmt::{self, Debug, Display};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, set_default, set_global_default};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry;

/// Begins to collect all events and spans of this process, at any level and from any crate.
pub fn listen() {
    listen_to(|_| true);
}

/// Like [`listen`], but enables only the events and spans that pass `filter`.
pub fn listen_to(filter: fn(&Metadata<'_>) -> bool) {
    let collector = Collector { filter, keep: |entry: Entry| lines().push(entry.to_string()) };
    set_global_default(registry().with(collector)).expect("the test has a process of its own");
}

/// The events and spans so far, each as `LEVEL name=value name=value `.
pub fn lines() -> MutexGuard<'static, Vec<String>> {
    static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The lines that contain `text`.
pub fn about(text: &str) -> Vec<String> {
    lines().iter().filter(|line| line.contains(text)).cloned().collect()
}

/// Removes and returns all lines so far.
pub fn take() -> Vec<String> {
    std::mem::take(&mut lines())
}

/// The lines at the levels WARN and ERROR.
pub fn warnings() -> Vec<String> {
    about("").into_iter().filter(|it| it.starts_with("WARN") || it.starts_with("ERROR")).collect()
}

/// Collects the library's events and spans on the current thread, until it is dropped.
#[derive(Debug)]
pub struct ThreadLog {
    entries: mpsc::Receiver<Entry>,
    _subscribed: DefaultGuard,
}

impl ThreadLog {
    pub fn listen() -> Self {
        let (sender, entries) = mpsc::channel();
        let collector = Collector {
            filter: |metadata| metadata.target().starts_with("distlock"),
            // A span may outlive the log.
            keep: move |entry| drop(sender.send(entry)),
        };
        Self { entries, _subscribed: set_default(registry().with(collector)) }
    }

    /// Removes and returns all entries so far.
    pub fn take(&self) -> Vec<Entry> {
        self.entries.try_iter().collect()
    }
}

/// An event, or the fields that were added to a span.
#[derive(Debug)]
pub struct Entry {
    /// `None` for a span.
    pub level: Option<Level>,
    fields: Vec<(&'static str, String)>,
}

impl Entry {
    /// The value of a field, which is empty if the entry lacks that field.
    pub fn field(&self, name: &str) -> String {
        let found = self.fields.iter().find(|(field, _)| *field == name);
        found.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    fn new(level: Option<Level>, record: impl FnOnce(&mut dyn Visit)) -> Self {
        let mut fields = Vec::new();
        record(&mut |field: &Field, value: &dyn Debug| {
            fields.push((field.name(), format!("{value:?}")));
        });
        Self { level, fields }
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.level.map_or("span", |level| level.as_str()))?;
        self.fields.iter().try_for_each(|(name, value)| write!(f, "{name}={value} "))
    }
}

struct Collector<F> {
    filter: fn(&Metadata<'_>) -> bool,
    keep: F,
}

impl<S: Subscriber, F: Fn(Entry) + 'static> Layer<S> for Collector<F> {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        (self.filter)(metadata)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        (self.keep)(Entry::new(Some(*event.metadata().level()), |visitor| event.record(visitor)));
    }

    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        (self.keep)(Entry::new(None, |visitor| span.record(visitor)));
    }

    fn on_record(&self, _: &Id, values: &Record<'_>, _: Context<'_, S>) {
        (self.keep)(Entry::new(None, |visitor| values.record(visitor)));
    }
}
