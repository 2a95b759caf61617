//! All that this process logs, at any level and from any crate.

use std::fmt::{Debug, Write};
use std::sync::{Mutex, PoisonError};

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Log;

/// Begins to listen. The test must have a process of its own.
pub(crate) fn listen() {
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Log)).unwrap();
}

/// The events and spans that contain `text`, each as a subscriber for plain text writes it.
pub(crate) fn about(text: &str) -> Vec<String> {
    let lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
    lines.iter().filter(|line| line.contains(text)).cloned().collect()
}

/// Removes and returns all events and spans so far.
#[allow(dead_code, reason = "for the program `secrets`")]
pub(crate) fn take() -> Vec<String> {
    std::mem::take(&mut LINES.lock().unwrap_or_else(PoisonError::into_inner))
}

/// The events at the levels WARN and ERROR.
pub(crate) fn warnings() -> Vec<String> {
    about("").into_iter().filter(|it| it.starts_with("WARN") || it.starts_with("ERROR")).collect()
}

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        note(event.metadata().level().as_str(), |visitor| event.record(visitor));
    }

    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        note("span", |visitor| span.record(visitor));
    }

    fn on_record(&self, _: &Id, values: &Record<'_>, _: Context<'_, S>) {
        note("span", |visitor| values.record(visitor));
    }
}

fn note(kind: &str, record: impl FnOnce(&mut dyn tracing::field::Visit)) {
    let mut line = kind.to_owned();
    record(&mut |field: &Field, value: &dyn Debug| write!(line, " {field}={value:?}").unwrap());
    LINES.lock().unwrap_or_else(PoisonError::into_inner).push(line);
}
