//! The data of the page, as JSON for its script.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use crate::util::json;

/// A snapshot of the data that the page shows.
#[derive(Debug, Default)]
pub(super) struct Answer {
    /// The instance name of the responding client.
    pub(super) instance: String,
    /// Whether the whole store was searched for locks.
    pub(super) is_complete: bool,
    /// Why the data may be stale, such as an unreachable store.
    pub(super) trouble: Option<String>,
    /// A limitation of this page, with its reason.
    pub(super) note: Option<String>,
    /// Whether locks can be taken from their holders here.
    pub(super) can_unlock: bool,
    /// How many locks there are.
    pub(super) total: usize,
    /// How many of them match the search, and how many callers wait for those.
    pub(super) matching: usize,
    pub(super) waiting: usize,
    /// The first matching locks.
    pub(super) locks: Vec<LockRow>,
    /// The matching failures, newest first.
    pub(super) failures: Vec<FailureRow>,
}

/// One holder of one lock.
#[derive(Clone, Debug, Default)]
pub(super) struct LockRow {
    /// The full key, namespace included.
    pub(super) key: Arc<str>,
    /// The name of the lock, if this client knows it.
    pub(super) name: Option<String>,
    /// The owner string stored under the key.
    pub(super) owner: Arc<str>,
    /// The maximum number of holders: zero for unlimited, `None` for an exclusive lock.
    pub(super) limit: Option<u32>,
    /// Whether this client holds it.
    pub(super) is_here: bool,
    pub(super) age: Age,
    /// The length of the lease, if known.
    pub(super) lease: Option<Duration>,
    /// How long the lease lasts without a renewal; `None` for a lock that never expires.
    pub(super) left: Option<Duration>,
    /// The number of waiters.
    pub(super) waiters: usize,
}

/// How long a lock has been held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Age {
    /// The time since the lock was first seen; it may be older.
    AtLeast(Duration),
    Exactly(Duration),
}

/// The recent failures of one key.
#[derive(Debug)]
pub(super) struct FailureRow {
    /// A word for the script: `lost` or `timeout`.
    pub(super) kind: &'static str,
    pub(super) key: Arc<str>,
    pub(super) reason: String,
    /// How often the failure occurred, and how long ago the last time was.
    pub(super) times: usize,
    pub(super) ago: Duration,
}

impl Default for Age {
    fn default() -> Self {
        Self::AtLeast(Duration::ZERO)
    }
}

impl Age {
    pub(super) fn duration(self) -> Duration {
        match self {
            Self::AtLeast(age) | Self::Exactly(age) => age,
        }
    }
}

impl Answer {
    pub(super) fn to_json(&self) -> String {
        let mut text = String::with_capacity(512 + 256 * self.locks.len());
        text.push_str("{\"instance\":");
        json::string(&mut text, &self.instance);
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            ",\"complete\":{},\"unlock\":{},\"total\":{},\"matching\":{},\"waiting\":{},\"trouble\":",
            self.is_complete, self.can_unlock, self.total, self.matching, self.waiting
        );
        optional(&mut text, self.trouble.as_deref(), json::string);
        text.push_str(",\"note\":");
        optional(&mut text, self.note.as_deref(), json::string);
        text.push_str(",\"locks\":");
        list(&mut text, &self.locks, LockRow::write);
        text.push_str(",\"failures\":");
        list(&mut text, &self.failures, FailureRow::write);
        text.push('}');
        text
    }
}

impl LockRow {
    fn write(&self, text: &mut String) {
        text.push_str("{\"key\":");
        json::string(text, &self.key);
        text.push_str(",\"name\":");
        optional(text, self.name.as_deref(), json::string);
        text.push_str(",\"owner\":");
        json::string(text, &self.owner);
        text.push_str(",\"limit\":");
        optional(text, self.limit, |text, limit| {
            let _ = write!(text, "{limit}");
        });
        let is_exact = matches!(self.age, Age::Exactly(_));
        let _ = write!(text, ",\"here\":{},\"exact\":{is_exact},\"age_ms\":", self.is_here);
        milliseconds(text, self.age.duration());
        text.push_str(",\"lease_ms\":");
        optional(text, self.lease, milliseconds);
        text.push_str(",\"left_ms\":");
        optional(text, self.left, milliseconds);
        let _ = write!(text, ",\"waiters\":{}}}", self.waiters);
    }
}

impl FailureRow {
    fn write(&self, text: &mut String) {
        let _ = write!(text, "{{\"kind\":\"{}\",\"times\":{},\"key\":", self.kind, self.times);
        json::string(text, &self.key);
        text.push_str(",\"reason\":");
        json::string(text, &self.reason);
        text.push_str(",\"ago_ms\":");
        milliseconds(text, self.ago);
        text.push('}');
    }
}

fn list<T>(text: &mut String, items: &[T], write: impl Fn(&T, &mut String)) {
    text.push('[');
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        write(item, text);
    }
    text.push(']');
}

fn optional<T>(text: &mut String, value: Option<T>, write: impl Fn(&mut String, T)) {
    match value {
        Some(value) => write(text, value),
        None => text.push_str("null"),
    }
}

fn milliseconds(text: &mut String, duration: Duration) {
    let _ = write!(text, "{}", duration.as_millis());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_is_in_a_key_stays_text() {
        let row = LockRow {
            key: "</script>\"\\\u{1b}\u{202e}".into(),
            owner: "o".into(),
            left: Some(Duration::from_secs(2)),
            ..LockRow::default()
        };
        let answer = Answer { locks: vec![row], ..Answer::default() };

        let json = answer.to_json();

        let locks = json.split_once("\"locks\":").unwrap().1;
        assert_eq!(
            locks,
            "[{\"key\":\"</script>\\\"\\\\\\u001b\u{202e}\",\"name\":null,\"owner\":\"o\",\"limit\":null,\
             \"here\":false,\"exact\":false,\"age_ms\":0,\"lease_ms\":null,\"left_ms\":2000,\"waiters\":0}],\
             \"failures\":[]}"
        );
    }
}
