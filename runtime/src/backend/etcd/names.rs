//! Maps lock keys to etcd keys.
//!
//! Each holder or waiter has one entry, `<prefix><key>/<owner>`. Slashes in `<key>` are escaped, so
//! no lock is nested in another, and the entries of a lock form exactly one etcd range.

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::backend::toolkit::bytes::prefix_end;

/// Builds the etcd keys under a client's prefix.
#[derive(Clone, Debug)]
pub(super) struct Names {
    prefix: String,
}

/// The etcd keys from `first` (inclusive) to `end` (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyRange {
    pub(super) first: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl Names {
    /// Uses `<path>/` as the prefix.
    pub(super) fn under(path: &str) -> Self {
        Self { prefix: format!("{path}/") }
    }

    /// The prefix, including the trailing slash.
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The etcd key that `owner` writes to hold the lock or to queue for it.
    pub(super) fn entry(&self, key: &str, owner: &str) -> Vec<u8> {
        format!("{}{}/{owner}", self.prefix, escaped(key)).into()
    }

    /// All entries of a lock.
    pub(super) fn entries(&self, key: &str) -> KeyRange {
        KeyRange::of_prefix(format!("{}{}/", self.prefix, escaped(key)))
    }

    /// The entries of all locks whose keys begin with `start`.
    pub(super) fn entries_under(&self, start: &str) -> KeyRange {
        KeyRange::of_prefix(format!("{}{}", self.prefix, escaped(start)))
    }

    /// The key of the lock that an entry belongs to.
    pub(super) fn lock_of(&self, entry: &[u8]) -> Option<String> {
        let entry = entry.strip_prefix(self.prefix.as_bytes())?;
        let end = entry.iter().position(|byte| *byte == b'/')?;
        let escaped = std::str::from_utf8(&entry[..end]).ok()?;
        Some(percent_decode_str(escaped).decode_utf8().ok()?.into_owned())
    }

    /// The end of an entry's name, which is the owner that created it.
    pub(super) fn first_owner<'a>(&self, entry: &'a [u8]) -> &'a [u8] {
        let below = entry.get(self.prefix.len()..).unwrap_or_default();
        below.splitn(2, |byte| *byte == b'/').nth(1).unwrap_or_default()
    }

    /// The etcd key that announces replaced owners. No escaped lock key can collide with it.
    pub(super) fn announcement(&self) -> Vec<u8> {
        format!("{}%replaced", self.prefix).into()
    }
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    fn of_prefix(prefix: String) -> Self {
        Self { end: prefix_end(&prefix), first: prefix.into() }
    }
}

fn escaped(key: &str) -> String {
    utf8_percent_encode(key, SPECIAL).to_string()
}

/// The ASCII characters to escape. Non-ASCII characters are always escaped.
const SPECIAL: &AsciiSet = &CONTROLS.add(b'%').add(b'/');

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(range: &KeyRange, entry: &[u8]) -> bool {
        *range.first <= *entry && *entry < *range.end
    }

    #[test]
    fn the_entries_of_a_lock_are_no_other_ones() {
        let names = Names::under("distlock");
        let keys = [
            "a", "a/", "a/b", "a%2Fb", "a0", "a.", "A", "", "/", "..", "a\0", "é", "é\n", "%",
            "日本",
        ];
        for key in keys {
            for other in keys {
                for owner in ["host:1/0af", "/", "x/../y"] {
                    let entry = names.entry(other, owner);
                    assert_eq!(
                        holds(&names.entries(key), &entry),
                        key == other,
                        "{key:?} {other:?}"
                    );
                    assert_eq!(names.lock_of(&entry).as_deref(), Some(other));
                    assert_eq!(names.first_owner(&entry), owner.as_bytes());
                    let starts = other.starts_with(key);
                    assert_eq!(
                        holds(&names.entries_under(key), &entry),
                        starts,
                        "{key:?} {other:?}"
                    );
                }
            }
            assert!(!holds(&names.entries(key), &names.announcement()));
        }
    }
}
