//! The warnings that the library has logged in this process.

use std::sync::{LazyLock, Mutex, MutexGuard};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// Each warning with its level and its fields, as text.
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Notes the warnings of the library.
struct Notes;

impl Subscriber for Notes {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("distlock") && *metadata.level() <= Level::WARN
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Text(format!("{} ", event.metadata().level()));
        event.record(&mut text);
        warnings().push(text.0);
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.0 += &format!("{}={value:?} ", field.name());
    }
}

/// All warnings since the first call.
pub(crate) fn warnings() -> MutexGuard<'static, Vec<String>> {
    static SUBSCRIBED: LazyLock<()> = LazyLock::new(|| {
        tracing::subscriber::set_global_default(Notes).expect("the test has a process of its own");
    });
    LazyLock::force(&SUBSCRIBED);
    WARNINGS.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// The warnings that contain `text`.
pub(crate) fn about(text: &str) -> Vec<String> {
    warnings().iter().filter(|warning| warning.contains(text)).cloned().collect()
}
