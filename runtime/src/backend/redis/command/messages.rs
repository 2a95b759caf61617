//! The messages that scripts publish to contenders, and those that clients publish to all others.

use std::time::Duration;

use redis::Value;

use super::reply::is_hex_id;
use crate::backend::Events;

/// The pub/sub channel to which every listening client subscribes.
pub(crate) const ALL_CLIENTS: &str = "distlock:all";

/// The message that `key` has a new owner.
pub(crate) fn replaced(key: &str) -> String {
    format!("replaced\n{key}")
}

/// The message that asks all clients for their keys that start with `prefix`.
pub(crate) fn roll_call(id: &str, prefix: &str) -> String {
    format!("roll\n{id}\n{prefix}")
}

/// The key under which clients answer a roll call.
pub(crate) fn roll_key(id: &str) -> String {
    format!("distlock:roll:{id}")
}

/// Parses a message and passes it to `events`. Ignores unknown messages: anyone can publish.
pub(crate) fn deliver(push: &[Value], events: &dyn Events) {
    let [_channel, Value::BulkString(payload)] = push else { return };
    match parse(payload) {
        None => {}
        Some(Message::Granted { key, owner }) => events.granted(key, owner),
        Some(Message::NextInLine { key, owner, claim }) => events.next_in_line(key, owner, claim),
        Some(Message::Replaced { key }) => events.replaced(key),
        Some(Message::RollCall { id, prefix }) => events.roll_called(id, prefix),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Message<'a> {
    Granted { key: &'a str, owner: &'a str },
    NextInLine { key: &'a str, owner: &'a str, claim: Duration },
    Replaced { key: &'a str },
    RollCall { id: &'a str, prefix: &'a str },
}

/// Reads `grant\n<owner>\n<key>`, `next\n<claim_ms>\n<owner>\n<key>`, `replaced\n<key>` or
/// `roll\n<id>\n<prefix>`. The key comes last because it may contain anything.
fn parse(payload: &[u8]) -> Option<Message<'_>> {
    let (what, rest) = std::str::from_utf8(payload).ok()?.split_once('\n')?;
    match what {
        "grant" => {
            let (owner, key) = rest.split_once('\n')?;
            Some(Message::Granted { key, owner })
        }
        "next" => {
            let (claim_ms, rest) = rest.split_once('\n')?;
            let (owner, key) = rest.split_once('\n')?;
            let claim = Duration::from_millis(claim_ms.parse().ok()?);
            Some(Message::NextInLine { key, owner, claim })
        }
        "replaced" => Some(Message::Replaced { key: rest }),
        "roll" => {
            let (id, prefix) = rest.split_once('\n')?;
            // Validate the id, since it becomes part of a key.
            is_hex_id(id).then_some(Message::RollCall { id, prefix })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_may_contain_anything() {
        assert_eq!(
            parse(b"grant\nhost:1/x\na\nb\n"),
            Some(Message::Granted { key: "a\nb\n", owner: "host:1/x" })
        );
        assert_eq!(
            parse(b"next\n250\nhost:1/x\nnext\n1"),
            Some(Message::NextInLine {
                key: "next\n1",
                owner: "host:1/x",
                claim: Duration::from_millis(250)
            })
        );
    }

    #[test]
    fn a_replacement_is_told_of_any_key() {
        let message = replaced("a\nb\n");
        assert_eq!(parse(message.as_bytes()), Some(Message::Replaced { key: "a\nb\n" }));
    }

    #[test]
    fn what_is_no_message_of_ours_is_ignored() {
        for payload in [
            &b""[..],
            b"grant",
            b"roll\n{other}\n",
            b"grant\nowner",
            b"next\nsoon\no\nk",
            b"next\n-1\no\nk",
            b"\xFF\n\n",
        ] {
            assert_eq!(parse(payload), None);
        }
    }
}
