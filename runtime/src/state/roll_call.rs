//! The roll calls that wait for an answer, with a rate limit so that viewers cannot hold up renewals.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::roll_call::RollCall;
use crate::util::clock::Timestamp;

/// The calls that a client has heard.
#[derive(Debug, Default)]
pub(crate) struct RollCalls {
    unanswered: Vec<RollCall>,
    /// The latest ids. In a cluster a call arrives once from each node.
    heard: VecDeque<String>,
    /// The rate limit: each full answer moves this time ahead.
    paid_at: Timestamp,
    /// When the driver may next connect only in order to hear calls.
    pub(crate) listen_at: Timestamp,
    /// The keys for which this client stands by to become the leader.
    pub(crate) standby: Vec<Arc<str>>,
}

impl RollCalls {
    /// Queues a call for the driver of a client with this many `holds`. A full answer goes through
    /// all of them, so there are ten to a hundred of those a second.
    pub(crate) fn add(&mut self, mut call: RollCall, holds: usize, now: Timestamp) {
        if self.heard.contains(&call.id) {
            return;
        }
        self.heard.truncate(REMEMBERED - 1);
        self.heard.push_front(call.id.clone());
        if self.paid_at < now + BURST {
            let price = PRICE_OF_HOLD.saturating_mul(holds.try_into().unwrap_or(u32::MAX));
            self.paid_at = self.paid_at.max(now) + price.clamp(BURST / 100, BURST / 10);
        } else if holds > 0 {
            // A holder that said nothing at all would be taken for dead.
            call.most = 0;
        } else {
            return;
        }
        self.unanswered.push(call);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unanswered.is_empty()
    }

    pub(crate) fn take(&mut self) -> Vec<RollCall> {
        std::mem::take(&mut self.unanswered)
    }
}

const REMEMBERED: usize = 16;
const BURST: Duration = Duration::from_secs(1);
const PRICE_OF_HOLD: Duration = Duration::from_micros(50);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::roll_call::Scope;

    fn report() -> RollCall {
        RollCall::new(Scope::Under("".into()), 9)
    }

    #[test]
    fn holder_in_a_flood_of_calls_still_says_that_it_is_there() {
        let mut calls = RollCalls::default();
        for _ in 0..50 {
            calls.add(report(), 100_000, Timestamp::ZERO);
        }

        let calls = calls.take();

        let is_full = |call: &&RollCall| call.most == 9;
        assert_eq!((calls.len(), calls.iter().filter(is_full).count()), (50, 10));
    }

    #[test]
    fn call_that_comes_from_several_nodes_is_answered_once() {
        let (mut calls, call) = (RollCalls::default(), report());
        for _ in 0..3 {
            calls.add(call.clone(), 1, Timestamp::ZERO);
        }
        assert_eq!(calls.take(), [call]);
    }
}
