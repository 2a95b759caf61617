//! Finds out whether a proxy spreads the keys over several servers.
//!
//! Such a proxy sends a script or a transaction to the server of its first key, where the other
//! locks are not. To detect it without a write, a script is sent in full with one key, and then
//! called by its hash with other keys. It is never loaded in any other way, so a second server
//! answers that it does not know it. A last call has two keys, which other proxies refuse.

use redis::{Cmd, Value};

use crate::backend::redis::command::{error, script};

/// The commands of the probe, with one reply each.
pub(super) fn questions() -> impl Iterator<Item = Cmd> {
    let call = |numbers: &[u32]| {
        let mut call = script::ROUTE.call(numbers.len());
        for number in numbers {
            // Weak hash functions put keys that differ in one character on the same server.
            call.arg(format!("distlock:{:08x}:route", number.wrapping_mul(0x9E37_79B9)));
        }
        if numbers[0] == 0 { script::ROUTE.call_in_full(&call) } else { call }
    };
    (0..=OTHER_KEYS).map(move |number| call(&[number])).chain([call(&[0, 1])])
}

/// Whether the replies to the [`questions`] come from several servers.
pub(super) fn is_sharded(replies: &[Value]) -> bool {
    let [Value::Int(_), others @ ..] = replies else { return false };
    others.iter().filter_map(error::in_reply).any(|error| error::is_unknown_script(&error))
}

/// Whether a script was refused for its second key, and not by the rule of a cluster.
pub(super) fn has_own_rules(replies: &[Value]) -> bool {
    let [Value::Int(_), .., two_keys] = replies else { return false };
    error::in_reply(two_keys).is_some_and(|error| !error::is_cross_slot(&error))
}

/// Two servers go unnoticed in one of 65 536 setups.
const OTHER_KEYS: u32 = 16;
