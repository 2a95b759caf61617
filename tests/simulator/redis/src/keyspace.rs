//! The keys, their values, and when they expire.

use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub(crate) struct Keyspace(BTreeMap<String, Entry>);

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    /// The last millisecond in which the key exists.
    pub(crate) expires_ms: Option<i64>,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// In the order in which the fields were added, as in a small hash of Redis.
    Hash(Vec<(String, String)>),
    /// By score, then by member.
    SortedSet(Vec<(String, f64)>),
    /// An empty stream, with its last identifier.
    Stream(u64, u64),
    Text(String),
}

impl Keyspace {
    /// Takes out a key, so that a command can change it and [`put`](Self::put) it back.
    pub(crate) fn take(&mut self, key: &str, now_ms: i64) -> Option<Entry> {
        self.0.remove(key).filter(|entry| entry.lives(now_ms))
    }

    /// Stores a key, unless it is a hash or a set that has become empty.
    pub(crate) fn put(&mut self, key: &str, entry: Entry) {
        match &entry.value {
            Value::Hash(fields) if fields.is_empty() => {}
            Value::SortedSet(members) if members.is_empty() => {}
            _ => drop(self.0.insert(key.to_owned(), entry)),
        }
    }

    pub(crate) fn get(&self, key: &str, now_ms: i64) -> Option<&Entry> {
        self.0.get(key).filter(|entry| entry.lives(now_ms))
    }

    pub(crate) fn iter(&self, now_ms: i64) -> impl Iterator<Item = (&str, &Entry)> {
        self.0.iter().filter(move |(_, it)| it.lives(now_ms)).map(|(key, it)| (key.as_str(), it))
    }
}

impl Entry {
    pub(crate) fn lasting(value: Value) -> Self {
        Self { value, expires_ms: None }
    }

    fn lives(&self, now_ms: i64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| now_ms <= expires_ms)
    }
}

impl Value {
    /// The name that `TYPE` gives.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Hash(_) => "hash",
            Self::SortedSet(_) => "zset",
            Self::Stream(..) => "stream",
            Self::Text(_) => "string",
        }
    }
}
