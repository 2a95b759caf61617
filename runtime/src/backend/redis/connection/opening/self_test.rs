//! The self-test tries a lock on a server, before the server is trusted with one.
//!
//! The real commands and scripts take a random key, try it as a second owner, renew it and release
//! it, in one round trip. A flush or a failover in between makes a healthy server answer wrongly, and
//! a proxy that reorders requests may answer rightly by chance. So a second wrong answer refuses a
//! server, and after the first it must pass twice in a row.
//!
//! Some outcomes neither prove nor disprove that the server can keep a lock. The connection is then
//! opened, so that held locks can be renewed and released:
//!
//! - The server refuses writes for now, or a proxy could not reach it during a failed test. The test
//!   is repeated before the next new lock.
//! - The key is redirected, or its shard is unreachable. Locks are then acquired by a script, as
//!   they are where `SET` with `NX` and `GET` fails or does not return the holder.

use std::slice;
use std::time::Duration;

use redis::{Cmd, Pipeline, RedisError, Value};

use crate::backend::redis::command::error;
use crate::backend::redis::command::request::{AcquireMode, Declared, Request};
use crate::backend::redis::command::script::Script;
use crate::backend::redis::command::slot::NUMBERS;
use crate::backend::redis::format::LockFormat;
use crate::backend::redis::server::{Fact, Server, Trust};
use crate::backend::{Lock, Renewal, StoreError, StoreResult};
use crate::util::random;

/// What a self-test means for the request or connection that waits for it.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Nothing speaks against the server.
    Admitted,
    /// The server takes no new lock for the time being, and must be tested again.
    Postponed(RedisError),
    /// It has answered wrongly, and routing errors hide whether it still does. It must be tested again.
    Undecided(StoreError),
    Refused(StoreError),
}

/// The commands, with one reply each. Scripts go in full if they can, so that a server that objects
/// to one says why.
pub(super) fn questions(server: &Server) -> Vec<Cmd> {
    let tag = server.slot().map(|slot| format!("{{{}}}:", NUMBERS[usize::from(slot)]));
    // The key's name is part of the stored format.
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
    let calls: Vec<_> = acquires.into_iter().chain([renew, release]).collect();
    if server.is(Fact::LacksEval) {
        commands.splice(..0, calls.iter().filter_map(Request::called).map(Script::load));
        commands.extend(calls.into_iter().map(|call| call.command));
    } else {
        commands.extend(calls.into_iter().map(Request::in_full));
    }
    // Whatever has failed, the key must not stay.
    commands.push(redis::cmd("DEL").arg(key).take());
    commands
}

/// Judges the `replies` to the [`questions`], and records in `server` how far it is trusted: as
/// `if_unproven`, if no key was taken. `send` carries further self-tests, and the first if there are
/// no replies yet.
pub(crate) async fn judge<F: Future<Output = StoreResult<Vec<Value>>>>(
    server: &Server,
    address: &str,
    if_unproven: Trust,
    mut replies: Option<Vec<Value>>,
    send: impl Fn(Pipeline) -> F,
) -> StoreResult<Verdict> {
    let (mut has_passed, mut has_failed, mut was_misrouted) = (false, false, false);
    loop {
        let replies = match replies.take() {
            Some(replies) => replies,
            None => send(pipeline_of(questions(server))).await?,
        };
        let errors = || replies.iter().filter_map(error::in_reply);
        let is_doubted = has_failed || server.trusts(Trust::Doubted);
        if let Some(error) = errors().find(is_for_now) {
            server.note_trust(if is_doubted { Trust::Doubted } else { Trust::Untested });
            return Ok(Verdict::Postponed(error));
        }
        match trust_in(&replies) {
            Ok(None) if is_doubted => return Ok(undecided(address, errors().next())),
            Ok(Some(_)) if is_doubted && !has_passed => has_passed = true,
            Ok(trust) => {
                server.note_trust(trust.unwrap_or(if_unproven));
                return Ok(Verdict::Admitted);
            }
            Err(fault) => {
                server.note_trust(Trust::Doubted);
                was_misrouted |= errors().any(|error| error::has_no_route(&error));
                match (has_failed, was_misrouted) {
                    (false, _) => (has_passed, has_failed) = (false, true),
                    (true, false) => return Ok(refused(server, address, &fault)),
                    (true, true) => return Ok(undecided(address, errors().next())),
                }
            }
        }
    }
}

fn pipeline_of(commands: Vec<Cmd>) -> Pipeline {
    let mut pipeline = Pipeline::with_capacity(commands.len());
    for command in commands {
        pipeline.add_command(command);
    }
    pipeline
}

fn refused(server: &Server, address: &str, fault: &str) -> Verdict {
    let hint = "; a proxy must keep requests in order, so twemproxy needs server_connections: 1, \
                with which all clients of that pool share one connection to each server";
    let hint = if server.is_proxied() { hint } else { "" };
    let text = format!("redis at {address} cannot keep a lock: in the self-test it {fault}{hint}");
    Verdict::Refused(StoreError::permanent(text))
}

fn undecided(address: &str, error: Option<RedisError>) -> Verdict {
    let words = error.map(|error| format!(" ({})", error::words(&error))).unwrap_or_default();
    let text = format!(
        "the self-test, which takes a test lock on redis at {address}, could not finish{words}: \
         try again"
    );
    Verdict::Undecided(StoreError::transient(text))
}

fn is_for_now(error: &RedisError) -> bool {
    error::code(error) == "OOM" || error::takes_no_writes(error) || error::ends_connection(error)
}

/// `None` if the replies prove nothing. Fails with what the server did wrong.
fn trust_in(replies: &[Value]) -> Result<Option<Trust>, String> {
    let [before @ .., first, second, renewed, released, deleted] = replies else { return Ok(None) };
    let takes_set = matches!(before, [.., Value::Nil, holder] if names(holder, FIRST));
    let is_taken = takes_set || *first == Value::Nil || names(first, FIRST);
    let lacks_del = error::in_reply(deleted).is_some_and(|it| error::is_unknown_command(&it));
    // If even `DEL` fails, then the route or the shard is at fault, and not a script.
    let is_reached = lacks_del || matches!(deleted, Value::Int(_));
    let mut errors = replies.iter().filter_map(error::in_reply);
    let has_moved =
        errors.any(|it| error::redirect(&it).is_some() || error::is_slot_migrating(&it));
    if !is_reached || has_moved {
        Ok(None)
    } else if names(first, SECOND) && before.iter().all(|it| error::in_reply(it).is_none()) {
        Err("served a later request first".to_owned())
    } else if !is_taken {
        Ok(None)
    } else if *second == Value::Nil {
        Err("granted a held lock to a second owner".to_owned())
    } else if renewed.as_sequence() != Some(&[Value::Int(1)]) {
        Err(format!("did not renew a lock, but answered: {}", words_of(renewed)))
    } else if *released != Value::Int(1) {
        // The error of a script does not say which command is unknown.
        let cause = if lacks_del { deleted } else { released };
        Err(format!("did not release a lock, but answered: {}", words_of(cause)))
    } else if matches!(deleted, Value::Int(1..)) {
        Err("kept a lock that it had released".to_owned())
    } else {
        Ok(Some(if takes_set { Trust::Command } else { Trust::Script }))
    }
}

/// Whether the reply to an acquire, in either format, names `owner` as the holder.
fn names(reply: &Value, owner: &str) -> bool {
    matches!(head_of(reply), Value::BulkString(holder) if holder == owner.as_bytes())
}

/// What the reply to a renewal or a release means. The codes are those of their scripts.
fn words_of(reply: &Value) -> String {
    let meaning = match head_of(reply) {
        Value::Int(2) => "nobody holds it",
        Value::Int(3) => "another owner holds it",
        Value::Int(4) => "the key holds no lock",
        _ => "something unexpected",
    };
    error::in_reply(reply).map_or_else(|| meaning.to_owned(), |error| error::words(&error))
}

fn head_of(reply: &Value) -> &Value {
    reply.as_sequence().and_then(<[_]>::first).unwrap_or(reply)
}

/// These are no owner strings, so no listing shows the key.
const FIRST: &str = "first";
const SECOND: &str = "second";
/// Long enough that a server which stalls between two of the commands does not lose the key.
const LEASE: Duration = Duration::from_secs(30);
