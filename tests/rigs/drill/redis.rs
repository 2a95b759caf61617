//! The Redis of the drill, its replica, and what can go wrong in it.

use std::time::Duration;

use testkit::{Data, RedisServer, ServerClock};

use crate::crew::Result;
use crate::fault::{Fault, Kind};
use crate::plan::LEASE;
use crate::work;

#[derive(Debug)]
pub(crate) struct Redis {
    pub(crate) server: RedisServer,
    /// A replica of the server. Workers reach it only during a fault.
    pub(crate) replica: RedisServer,
    /// The server's clock, if it can be set.
    clock: Option<ServerClock>,
}

impl Redis {
    pub(crate) fn start() -> Self {
        let arguments = [&["--appendonly", "yes", "--appendfsync", "always"][..], USER].concat();
        let clock = ServerClock::find();
        let server = match &clock {
            Some(clock) => RedisServer::with_clock(clock, &arguments),
            None => RedisServer::with_arguments(&arguments),
        };
        let port = server.port().to_string();
        let replica = [&["--replicaof", "127.0.0.1", &port][..], USER].concat();
        let replica = RedisServer::with_arguments(&replica);
        Self { server, replica, clock }
    }

    /// Starts a fault. Returns true if it makes the store lose locks.
    pub(crate) fn begin(&self, fault: &Fault) -> Result<bool> {
        let key = work::key(fault.key);
        let key = key.as_str();
        match fault.kind {
            Kind::Pause => self.server.pause(),
            Kind::Restart | Kind::RestartEmpty => self.server.kill(),
            Kind::Flush => {
                self.clock_catches_up();
                self.ask::<()>(&["FLUSHALL"])?;
            }
            Kind::Delete => self.ask::<()>(&["DEL", key])?,
            Kind::Overwrite => {
                let milliseconds = fault.lasts.as_millis().max(1).to_string();
                self.ask::<()>(&["SET", key, "another program", "PX", &milliseconds])?;
            }
            Kind::Replace => {
                let script = "redis.call('DEL', KEYS[1]) redis.call('RPUSH', KEYS[1], 'no lock')";
                self.ask::<()>(&["EVAL", script, "1", key])?;
            }
            Kind::ScriptFlush => self.ask::<()>(&["SCRIPT", "FLUSH"])?,
            Kind::ClientKill => {
                self.ask::<()>(&["CLIENT", "KILL", "TYPE", "normal"])?;
                self.ask::<()>(&["CLIENT", "KILL", "TYPE", "pubsub"])?;
            }
            Kind::SubscriberKill => self.ask::<()>(&["CLIENT", "KILL", "TYPE", "pubsub"])?,
            // New counters start from the clock. If it is behind, tokens would decrease.
            Kind::LoseCounters if self.clock.as_ref().is_some_and(ServerClock::is_behind) => {}
            Kind::LoseCounters => self.ask::<()>(&["DEL", "distlock:fence"])?,
            Kind::HalfQueue => {
                let half = ["queue", "waiters"][fault.form % 2];
                self.ask::<()>(&["DEL", &format!("distlock:{{{key}}}:{half}")])?;
            }
            Kind::LoseHolders => {
                let deleted: u32 = self.ask(&["DEL", &format!("distlock:{{{key}}}:holders")])?;
                // If there was no holder list, the lock may have an exclusive holder, which keeps
                // it.
                return Ok(deleted == 1);
            }
            Kind::Rights => {
                let missing = MISSING_RIGHTS[fault.form % MISSING_RIGHTS.len()];
                self.ask::<()>(&[&["ACL", "SETUSER", "app"][..], missing].concat())?;
            }
            Kind::ClockBack => self.set_clock(-HOUR),
            Kind::ClockForward => self.set_clock(milliseconds(fault.delay / 2)),
            Kind::ClockJump => {
                self.clock_catches_up();
                self.set_clock(milliseconds(2 * LEASE));
            }
            _ => unreachable!("{fault} is not one of the store"),
        }
        Ok(fault.kind.loses_locks())
    }

    /// Ends a fault.
    pub(crate) fn end(&self, fault: &Fault) -> Result<()> {
        match fault.kind {
            Kind::Rights => {
                self.ask::<()>(&["ACL", "SETUSER", "app", "~*", "&*", "+@all"])?;
            }
            Kind::Pause => self.server.resume(),
            Kind::Restart => self.server.restart(Data::Kept),
            Kind::RestartEmpty => {
                self.clock_catches_up();
                self.server.restart(Data::Lost);
            }
            Kind::Replace => {
                let script = "if redis.call('TYPE', KEYS[1]).ok == 'list' then \
                              redis.call('DEL', KEYS[1]) end";
                self.ask::<()>(&["EVAL", script, "1", work::key(fault.key).as_str()])?;
            }
            // The other faults are instantaneous.
            _ => {}
        }
        Ok(())
    }

    /// The keys left in Redis, except the fencing counters and the queues that are about to expire.
    pub(crate) fn left_behind(&self) -> Result<Vec<String>> {
        let mut left = Vec::new();
        for key in self.ask::<Vec<String>>(&["KEYS", "*"])? {
            if key != "distlock:fence" && !self.is_expiring_queue(&key)? {
                left.push(key);
            }
        }
        Ok(left)
    }

    /// Whether `key` is one of the two keys of a queue, and expires within [`QUEUE_TTL`].
    ///
    /// When [`Kind::HalfQueue`] deletes one of these keys, the other may keep entries that no script
    /// removes. Only its TTL removes that key, and the TTL is much longer than the drill's leases.
    fn is_expiring_queue(&self, key: &str) -> Result<bool> {
        if !key.ends_with("}:queue") && !key.ends_with("}:waiters") {
            return Ok(false);
        }
        // Setting the clock back lengthens every TTL.
        let is_clock_behind = self.clock.as_ref().is_some_and(ServerClock::is_behind);
        let ttl: i64 = self.ask(&["PTTL", key])?;
        Ok(ttl != NO_TTL && (ttl <= milliseconds(QUEUE_TTL) || is_clock_behind))
    }

    /// Corrects the clock before a fault wipes the fencing counters, which restart from the clock.
    fn clock_catches_up(&self) {
        if let Some(clock) = &self.clock {
            clock.catch_up();
        }
    }

    fn set_clock(&self, milliseconds: i64) {
        let clock = self.clock.as_ref().expect("the plan has no such fault without it");
        clock.change(milliseconds);
    }

    /// Sends a command directly to the server, bypassing the proxies.
    fn ask<T: redis::FromRedisValue>(&self, words: &[&str]) -> Result<T> {
        let client = redis::Client::open(self.server.url())?;
        let mut connection = client.get_connection_with_timeout(Duration::from_secs(5))?;
        let mut command = redis::Cmd::new();
        for word in words {
            command.arg(word);
        }
        Ok(command.query(&mut connection)?)
    }
}

fn milliseconds(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}

/// The workers' Redis user. The drill itself signs in as another user with full permissions.
const USER: &[&str] = &["--user", "app", "on", ">drill", "~*", "&*", "+@all"];
const MISSING_RIGHTS: &[&[&str]] = &[
    &["-eval", "-evalsha"],
    &["-set"],
    &["-get"],
    &["-del"],
    &["-publish", "-subscribe"],
    &["resetchannels"],
    &["resetkeys", "~drill:*"],
    &["-@all"],
];
const HOUR: i64 = 3_600_000;
/// The TTL that the library gives the keys of a queue: its `ContenderTiming::KEEP_PLACE`.
const QUEUE_TTL: Duration = Duration::from_secs(15);
/// The reply of `PTTL` for a key that never expires.
const NO_TTL: i64 = -1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_is_left_behind_unless_it_expires_in_time() {
        let redis = Redis::start();
        for words in [
            &["SET", "distlock:{orphan}:queue", "", "EX", "15"][..],
            &["SET", "distlock:{orphan}:waiters", "", "EX", "15"],
            &["SET", "distlock:{endless}:waiters", ""],
            &["SET", "distlock:{late}:waiters", "", "EX", "3600"],
            &["SET", "lock", "", "EX", "3600"],
        ] {
            redis.ask::<()>(words).unwrap();
        }

        let mut left = redis.left_behind().unwrap();

        left.sort();
        assert_eq!(left, ["distlock:{endless}:waiters", "distlock:{late}:waiters", "lock"]);
    }
}
