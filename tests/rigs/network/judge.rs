//! Checks the two promises of an exclusive lock: one holder at a time, and rising fencing tokens.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::worker::{Call, Hold};

/// The broken promises among some calls.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Violations {
    /// Grants of a key whose earlier holder was still running.
    pub(crate) overlaps: usize,
    longest_overlap: Duration,
    /// Tokens that were no higher than that of an earlier holder.
    stale_tokens: usize,
}

impl Violations {
    /// Judges the calls of one namespace, which may come in any order.
    pub(crate) fn among(calls: impl IntoIterator<Item = Call>) -> Self {
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for call in calls {
            keys.entry(call.key).or_default().extend(call.hold);
        }
        let mut violations = Self::default();
        for holds in keys.into_values() {
            violations.add_key(holds);
        }
        violations
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn add_key(&mut self, mut holds: Vec<Hold>) {
        holds.sort_by_key(|hold| hold.from);
        let (mut held_until, mut highest_token) = (Duration::ZERO, None);
        for Hold { from, to, token } in holds {
            if from < held_until {
                self.overlaps += 1;
                self.longest_overlap = self.longest_overlap.max(held_until.min(to) - from);
            }
            if token.is_some() && token <= highest_token {
                self.stale_tokens += 1;
            }
            held_until = held_until.max(to);
            highest_token = highest_token.max(token);
        }
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { overlaps, longest_overlap, stale_tokens } = self;
        write!(
            f,
            "second holders: {overlaps}, for up to {longest_overlap:.1?}; \
             tokens that did not rise: {stale_tokens}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::seconds;

    #[test]
    fn holders_in_turn_pass_in_any_order_of_reports() {
        assert!(judge(&[(4, 5, Some(9)), (1, 2, Some(7)), (2, 3, None)]).is_empty());
    }

    #[test]
    fn each_grant_during_a_long_hold_is_an_overlap() {
        let found = judge(&[(1, 10, None), (2, 3, None), (7, 20, None)]);
        assert_eq!((found.overlaps, found.longest_overlap), (2, seconds(3)));
    }

    #[test]
    fn lower_and_repeated_tokens_are_stale() {
        assert_eq!(judge(&[(1, 2, Some(7)), (3, 4, Some(5)), (5, 6, Some(7))]).stale_tokens, 2);
    }

    fn judge(holds: &[(u64, u64, Option<u64>)]) -> Violations {
        let hold = |&(from, to, token)| Hold { from: seconds(from), to: seconds(to), token };
        let mut violations = Violations::default();
        violations.add_key(holds.iter().map(hold).collect());
        violations
    }
}
