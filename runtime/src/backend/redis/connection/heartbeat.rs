//! Decides when a connection and its subscriber get a heartbeat.
//!
//! Proxies end idle sockets, and the end of the subscriber would also end a connection that is in
//! use. So the subscriber is idle at most as long as its connection, or for five seconds if that is
//! longer.
//!
//! Redis's `timeout` ends an idle connection too, and the driver could not log in again after a
//! change of its password. So an idle connection gets a rare heartbeat of its own.
//!
//! Only the time of the connection's last reply is needed, so this costs a request nothing.

use std::time::Duration;

use crate::util::clock::Timestamp;

#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    /// When the connection's own heartbeat was last answered. That reply does not count as use.
    own_reply: Option<Timestamp>,
}

/// Which sockets get a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beat {
    BothSockets,
    Subscriber,
}

impl Heartbeat {
    /// How often to call [`due`](Self::due).
    pub(super) const INTERVAL: Duration = Duration::from_secs(5);

    pub(super) fn note_own_reply(&mut self, at: Timestamp) {
        self.own_reply = Some(at);
    }

    pub(super) fn due(&self, last_reply: Timestamp, now: Timestamp) -> Option<Beat> {
        let idle = now.since(last_reply);
        if idle + Self::INTERVAL >= LONGEST_IDLE {
            return Some(Beat::BothSockets);
        }
        // Two heartbeats follow each use. With only one, a request every 7 seconds could leave the
        // subscriber idle for 10.
        let is_in_use = idle < 2 * Self::INTERVAL && self.own_reply != Some(last_reply);
        is_in_use.then_some(Beat::Subscriber)
    }
}

/// Below 30 seconds, which is a common value of Redis's `timeout`.
const LONGEST_IDLE: Duration = Duration::from_secs(25);

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which heartbeats are sent in an hour, with a request every `period` seconds.
    fn beats(period: u64) -> Vec<(u64, Beat)> {
        let (mut heartbeat, mut last_reply) = (Heartbeat::default(), Timestamp::ZERO);
        let mut beats = Vec::new();
        for second in 1..3_600 {
            let now = Timestamp::ZERO + Duration::from_secs(second);
            if second % period == 0 {
                last_reply = now;
            }
            let is_tick = second % Heartbeat::INTERVAL.as_secs() == 0;
            let Some(beat) = heartbeat.due(last_reply, now).filter(|_| is_tick) else { continue };
            if beat == Beat::BothSockets {
                last_reply = now;
                heartbeat.note_own_reply(now);
            }
            beats.push((second, beat));
        }
        beats
    }

    #[test]
    fn subscriber_is_never_idle_for_longer_than_its_connection() {
        for period in 1..200 {
            let longest = beats(period).windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap();
            assert!(longest <= period.clamp(5, 25), "{longest} s, with a request every {period} s");
        }
    }

    #[test]
    fn idle_connection_sends_one_heartbeat_on_each_socket_in_20_seconds() {
        let expected = [20, 40, 60].map(|second| (second, Beat::BothSockets));
        assert_eq!(beats(u64::MAX)[1..4], expected);
    }
}
