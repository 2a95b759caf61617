//! Checks the user's ACL permissions when a connection is opened.
//!
//! A user who may take a lock, but not release it, would leave each lock held until its lease
//! expires. So the permissions are checked before any lock is taken.

use redis::{Cmd, Value};

use crate::backend::redis::command::error;
use crate::backend::redis::command::script;
use crate::backend::redis::server::{Fact, Server};
use crate::backend::{StoreError, StoreResult};

/// The permissions of a user. If the server does not tell them, everything counts as allowed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Permissions {
    /// Whether the server refuses writes as a replica does.
    pub(crate) is_read_only: bool,
    /// Whether the user is known to be allowed `CONFIG GET`.
    pub(crate) reads_settings: bool,
    /// The commands that are denied, in lower case.
    denied: Vec<String>,
}

/// The commands that probe the permissions, with one reply each. On a cluster node they declare no key.
pub(crate) fn questions(server: &Server) -> Vec<Cmd> {
    let is_node = server.is(Fact::Clustered);
    let call = |script: &script::Script| {
        let mut call = script.call(usize::from(!is_node));
        if !is_node {
            call.arg(KEY);
        }
        call.arg(KEY);
        call
    };
    let mut commands = server.uncached(&script::PERMISSIONS, call(&script::PERMISSIONS));
    commands.push(call(&script::INSPECT));
    commands
}

impl Permissions {
    /// Reads the last two replies to the [`questions`]. Fails if the user lacks a right that every lock
    /// needs.
    pub(crate) fn read(in_full: &Value, by_hash: &Value, address: &str) -> StoreResult<Self> {
        let permissions = Self::found(in_full).unwrap_or_default();
        let missing = permissions.denied.iter().filter(|name| !OPTIONAL.contains(&name.as_str()));
        let missing: String = missing.map(|name| format!(" +{name}")).collect();
        if !missing.is_empty() {
            // On a cluster node, a forbidden key looks like a denial of every command on it.
            let text = format!(
                "the user lacks permissions that every lock needs on redis at {address}: check \
                 that it has the keys ~distlock:*, and grant{missing}"
            );
            return Err(StoreError::permanent(text));
        }
        // Check the permission to run scripts at all.
        let mut refusals = [in_full, by_hash].into_iter().filter_map(error::in_reply);
        let no_scripts = || error::in_reply(by_hash).filter(error::is_unknown_command);
        if let Some(refusal) = refusals.find(error::is_forbidden).or_else(no_scripts) {
            return Err(error::explain(&refusal, address));
        }
        Ok(permissions)
    }

    /// Like [`read`](Self::read), for a client that only looks at locks. A user who may only read
    /// is refused the probes themselves, which says nothing about looking.
    pub(crate) fn read_for_looking(in_full: &Value, address: &str) -> StoreResult<Self> {
        let permissions = Self::found(in_full).unwrap_or_default();
        let missing = TO_LOOK.iter().filter(|name| permissions.denies(name));
        let missing: String = missing.map(|name| format!(" +{name}")).collect();
        if missing.is_empty() {
            return Ok(permissions);
        }
        let text =
            format!("redis at {address} does not let this user inspect locks: grant{missing}");
        Err(StoreError::permanent(text))
    }

    pub(crate) fn denies(&self, command: &str) -> bool {
        self.denied.iter().any(|denied| denied == command)
    }

    fn found(reply: &Value) -> Option<Self> {
        let Value::Array(parts) = reply else { return None };
        let [Value::Int(read_only), Value::Array(denied), rest @ ..] = parts.as_slice() else {
            return None;
        };
        let denied = denied.iter().filter_map(|name| match name {
            Value::BulkString(name) => Some(String::from_utf8_lossy(name).to_lowercase()),
            _ => None,
        });
        let (is_read_only, reads_settings) = (*read_only == 1, rest == [Value::Int(1)]);
        Some(Self { is_read_only, reads_settings, denied: denied.collect() })
    }
}

/// Locks work without these commands, but waiters have to poll.
const OPTIONAL: [&str; 2] = ["publish", "spublish"];
/// Of the probed commands, those that looking at locks needs.
const TO_LOOK: [&str; 7] = ["exists", "get", "hget", "pttl", "zrange", "zrank", "zrevrange"];
/// The key that the probes use. Nothing is stored under it.
const KEY: &str = "distlock:rights";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::StoreErrorKind;

    #[test]
    fn missing_permissions_are_named_unless_locks_work_without_them() {
        let reply = |denied: &[&str]| {
            let name = |name: &&str| Value::BulkString(name.as_bytes().to_vec());
            Value::Array(vec![Value::Int(0), Value::Array(denied.iter().map(name).collect())])
        };
        let permissions = Permissions::read(&reply(&["PUBLISH"]), &Value::Nil, "h:1").unwrap();
        assert!(permissions.denies("publish") && !permissions.denies("spublish"));
        let error = Permissions::read(&reply(&["DEL", "PUBLISH", "GET"]), &Value::Nil, "h:1");
        let error = error.unwrap_err();
        assert_eq!(error.kind, StoreErrorKind::Permanent);
        assert!(error.message.ends_with("grant +del +get"), "{error}");
    }

    #[test]
    fn a_server_that_does_not_say_allows_everything() {
        for reply in [Value::Nil, Value::Okay, Value::Array(Vec::new())] {
            assert_eq!(
                Permissions::read(&reply, &Value::Nil, "h:1").unwrap(),
                Permissions::default()
            );
        }
    }
}
