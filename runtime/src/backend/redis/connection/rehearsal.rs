//! Tries a lock on a server, before the server is trusted with one.
//!
//! The real commands and scripts take a random key, try it as a second owner, renew it and release
//! it, in one round trip. Only proof refuses a server: a second owner is granted, or a key that was
//! taken cannot be renewed or released.

use std::slice;
use std::time::Duration;

use redis::{Cmd, RedisError, Value};

use crate::backend::redis::command::error;
use crate::backend::redis::command::request::{AcquireMode, Declared, Request};
use crate::backend::redis::command::slot::NUMBERS;
use crate::backend::redis::format::LockFormat;
use crate::backend::redis::server::{Server, Trust};
use crate::backend::{Lock, Renewal, StoreError};
use crate::util::random;

/// What a rehearsal means for the request or connection that waits for it.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Nothing speaks against the server.
    Admitted,
    /// The server takes no new lock for the time being, and must be tried again.
    Postponed(RedisError),
    Refused(StoreError),
}

/// The commands, with one reply each. Scripts go in full, so that a server that objects to one says
/// why.
pub(super) fn questions(server: &Server) -> Vec<Cmd> {
    let tag = server.slot().map(|slot| format!("{{{}}}:", NUMBERS[usize::from(slot)]));
    let key = format!("distlock:{}rehearsal:{:016x}", tag.unwrap_or_default(), random::draw());
    let [first, second] = [FIRST, SECOND].map(|owner| Lock::new(key.as_str().into(), owner.into()));
    let (owners, format) = ([&first, &second], server.config.format);
    let (mut commands, acquires, release) = match format {
        LockFormat::Distlock => (
            owners.map(|lock| Request::set(lock, LEASE)).to_vec(),
            owners.map(|lock| Request::acquire(lock, LEASE, AcquireMode::Script)),
            Request::release(slice::from_ref(&first), LEASE, Declared::All),
        ),
        LockFormat::Redisson => (
            Vec::new(),
            owners.map(|lock| Request::redisson_acquire(lock, LEASE)),
            Request::redisson_release(&first, &key, "PUBLISH"),
        ),
    };
    let renew = Request::renew(&[Renewal::new(first, 2 * LEASE)], format, Declared::All);
    commands.extend(acquires.into_iter().chain([renew, release]).map(Request::in_full));
    // Whatever has failed, the key must not stay.
    commands.push(redis::cmd("DEL").arg(key).take());
    commands
}

/// Judges the replies to the [`questions`], and records in `server` how far it is trusted.
pub(super) fn judge(server: &Server, replies: &[Value], address: &str) -> Verdict {
    let (trust, verdict) = match replies.iter().filter_map(error::in_reply).find(is_for_now) {
        Some(error) => (Trust::Untried, Verdict::Postponed(error)),
        None => match trust_in(replies) {
            // The node does not serve that slot. The next topology names one that it does.
            Ok(Trust::Unproven) if server.is_routed => (Trust::Untried, Verdict::Admitted),
            Ok(trust) => (trust, Verdict::Admitted),
            Err(fault) => {
                let text = format!("redis at {address} cannot keep a lock: in a trial it {fault}");
                (Trust::Untried, Verdict::Refused(StoreError::permanent(text)))
            }
        },
    };
    server.note_trust(trust);
    verdict
}

fn is_for_now(error: &RedisError) -> bool {
    error::code(error) == "OOM" || error::takes_no_writes(error) || error::ends_connection(error)
}

/// Fails with what the server did wrong.
fn trust_in(replies: &[Value]) -> Result<Trust, String> {
    let [sets @ .., first, second, renewed, released, deleted] = replies else {
        return Ok(Trust::Unproven);
    };
    let takes_set = matches!(sets, [Value::Nil, holder] if names_first(holder));
    let is_taken = takes_set || *first == Value::Nil || names_first(first);
    // If even `DEL` fails, then the route or the shard is at fault, and not a script.
    let is_reached = matches!(deleted, Value::Int(_));
    let mut errors = replies.iter().filter_map(error::in_reply);
    let has_moved = errors.any(|it| error::redirect(&it).is_some() || error::is_split(&it));
    if !is_taken || !is_reached || has_moved {
        Ok(Trust::Unproven)
    } else if *second == Value::Nil {
        Err("granted a held lock to a second owner".to_owned())
    } else if renewed.as_sequence() != Some(&[Value::Int(1)]) {
        Err(format!("did not renew one, but answered: {}", words_of(renewed)))
    } else if *released != Value::Int(1) {
        Err(format!("did not release one, but answered: {}", words_of(released)))
    } else if *deleted != Value::Int(0) {
        Err("kept one that it had released".to_owned())
    } else {
        Ok(if takes_set { Trust::Command } else { Trust::Script })
    }
}

/// Whether the reply to an acquire, in either format, names the first owner as the holder.
fn names_first(reply: &Value) -> bool {
    let holder = reply.as_sequence().and_then(<[_]>::first).unwrap_or(reply);
    matches!(holder, Value::BulkString(owner) if owner == FIRST.as_bytes())
}

fn words_of(reply: &Value) -> String {
    let words = |error| format!("{} {}", error::code(&error), error::detail(&error));
    error::in_reply(reply).map_or_else(|| format!("{reply:?}"), words)
}

/// These are no owner strings, so no listing shows the key.
const FIRST: &str = "first";
const SECOND: &str = "second";
/// Long enough that a server which stalls between two of the commands does not lose the key.
const LEASE: Duration = Duration::from_secs(30);
