//! The counter that fencing tokens come from, which is also a clock.
//!
//! A token is the identifier that Redis gives to an entry of a stream: the server's clock in milliseconds and
//! a number within the millisecond, or one more than the last identifier if the clock is behind that. So
//! tokens grow while the counter exists, whatever the clock does. After the counter was deleted they still
//! grow if the clock is not behind the last token. (A hybrid logical clock, as in Kulkarni et al., "Logical
//! Physical Clocks", 2014.) The stream itself stays empty.
//!
//! Tokens are compared key by key, so one counter serves all locks of a server, or of a slot in a
//! cluster. The counter never expires, and its size does not depend on the number of keys.

use redis::{Cmd, RedisWrite, ToRedisArgs};

use super::slot::{NUMBERS, slot};

/// The counter that a lock's tokens come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceKey {
    /// The one counter of a server.
    Server,
    /// The counter of a hash slot, where keys of several slots cannot be in one script.
    Slot(u16),
}

/// The answer of a counter to a request for a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CounterReply {
    Token(u64),
    /// No token: there is no counter yet, or the clock has lagged behind the counter for so long
    /// that the millisecond has no numbers left. The `ISSUE_TOKEN` script repairs both.
    Unready,
}

impl FenceKey {
    pub(crate) fn in_slot_of(lock: &str) -> Self {
        Self::Slot(slot(lock.as_bytes()))
    }
}

impl ToRedisArgs for FenceKey {
    fn write_redis_args<W>(&self, out: &mut W)
    where
        W: ?Sized + RedisWrite,
    {
        match self {
            Self::Server => out.write_arg(FENCE.as_bytes()),
            Self::Slot(slot) => {
                let number = NUMBERS[usize::from(*slot)];
                out.write_arg_fmt(format_args!("distlock:{{{number}}}:fence"));
            }
        }
    }
}

/// Issues a token from an existing counter, without checking who holds the lock.
pub(crate) fn issue_token(fence: FenceKey) -> Cmd {
    let mut command = Cmd::with_capacity(8, 64);
    command.arg("XADD").arg(fence).arg("NOMKSTREAM");
    command.arg("MAXLEN").arg(0).arg("*").arg("").arg("");
    command
}

/// Issues a token without a script, creating the counter if needed. A new counter starts at the
/// current millisecond, so a counter deleted in that millisecond may have given higher tokens.
#[cfg(feature = "cluster")]
pub(crate) fn issue_token_or_create(fence: FenceKey) -> Cmd {
    let mut command = redis::cmd("XADD");
    command.arg(fence).arg("MAXLEN").arg(0).arg("*").arg("").arg("");
    command
}

/// Reads `<milliseconds>-<number>`.
pub(crate) fn counter_reply(id: &[u8]) -> Option<CounterReply> {
    let (millis, number) = std::str::from_utf8(id).ok()?.split_once('-')?;
    let (millis, number): (u64, u64) = (millis.parse().ok()?, number.parse().ok()?);
    if number >= PER_MILLI {
        return Some(CounterReply::Unready);
    }
    millis.checked_mul(PER_MILLI).map(|millis| CounterReply::Token(millis + number))
}

/// The counter's key. A cluster uses `distlock:{<number>}:fence`, with the smallest number that
/// hashes to the slot.
pub(crate) const FENCE: &str = "distlock:fence";

/// Tokens per millisecond: more than a server can issue. Tokens fit in 53 bits until the year 2109.
/// The scripts have the same constant.
const PER_MILLI: u64 = 2048;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_in_the_order_of_the_identifiers() {
        let ids = ["1796089214205-0", "1796089214205-1", "1796089214205-2047", "1796089214206-0"];
        let tokens: Vec<_> = ids.iter().map(|id| counter_reply(id.as_bytes())).collect();
        for (token, next) in tokens.iter().zip(&tokens[1..]) {
            let (Some(CounterReply::Token(token)), Some(CounterReply::Token(next))) = (token, next)
            else {
                panic!("{tokens:?}");
            };
            assert!(token < next, "{tokens:?}");
        }
        assert_eq!(counter_reply(b"1796089214205-2048"), Some(CounterReply::Unready));
    }

    #[test]
    fn what_is_no_identifier_is_no_token() {
        for id in ["", "-", "1", "1-", "-1", "a-1", "1-a", "99999999999999999999-0"] {
            assert_eq!(counter_reply(id.as_bytes()), None, "{id}");
        }
        assert_eq!(counter_reply(&[0xFF]), None);
    }

    #[test]
    fn the_scripts_count_alike() {
        for script in [include_str!("../lua/issue_token.lua"), include_str!("../lua/raise.lua")] {
            assert!(script.contains(&format!("PER_MILLI = {PER_MILLI}\n")), "{script}");
        }
    }
}
