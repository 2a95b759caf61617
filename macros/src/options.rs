//! The names of the options, and which macro takes which.

/// A macro that takes options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Macro {
    Attribute,
    LockTemplate,
}

impl Macro {
    /// The macro's options, in the order in which an error lists them.
    pub(crate) fn options(self) -> impl Iterator<Item = &'static str> {
        self.rows().map(|(name, ..)| *name)
    }

    /// The macro's option that another library calls `word`.
    pub(crate) fn translate(self, word: &str) -> Option<&'static str> {
        self.rows().find(|(.., elsewhere)| elsewhere.contains(&word)).map(|(name, ..)| *name)
    }

    fn rows(self) -> impl Iterator<Item = &'static Row> {
        OPTIONS.iter().filter(move |(_, macros, _)| macros.contains(&self))
    }
}

/// An option's name, the macros that take it, and its names in other libraries.
type Row = (&'static str, &'static [Macro], &'static [&'static str]);

const OPTIONS: &[Row] = &[
    ("key", ATTRIBUTE, &[]),
    ("keys", ATTRIBUTE, &[]),
    ("wait", BOTH, &["max_wait", "wait_time", "wait_timeout", "acquire_timeout"]),
    ("lease", BOTH, &["ttl", "expire", "expiry", "lease_time"]),
    ("max_hold", BOTH, &[]),
    ("client", ATTRIBUTE, &[]),
    ("if_busy", ATTRIBUTE, &["on_busy", "when_busy"]),
    ("fallback", ATTRIBUTE, &["default"]),
    ("fallback_with", ATTRIBUTE, &["or_else"]),
    ("fencing", BOTH, &[]),
    ("guard", ATTRIBUTE, &["held"]),
    ("max_holders", BOTH, &["permits"]),
    ("max_waiters", BOTH, &[]),
    ("min_hold", BOTH, &["lock_at_least_for"]),
    ("name", ATTRIBUTE, &[]),
    ("on_lost", BOTH, &[]),
    ("on_unavailable", ATTRIBUTE, &[]),
    ("reentrant", BOTH, &[]),
    ("release", BOTH, &[]),
    ("retry_errors", BOTH, &[]),
    ("shared", BOTH, &[]),
    ("strict", BOTH, &[]),
    ("when", ATTRIBUTE, &["condition"]),
    ("crate", ATTRIBUTE, &[]),
];

const ATTRIBUTE: &[Macro] = &[Macro::Attribute];
const BOTH: &[Macro] = &[Macro::Attribute, Macro::LockTemplate];
