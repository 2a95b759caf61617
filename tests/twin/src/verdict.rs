//! Decides whether a change for the worse fails the comparison.

use std::fmt;

use crate::accepted::Accepted;
use crate::compare::Change;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    /// Only a gross change in one program shows it, so the script `run` checks it with more chances.
    Gross,
    /// The change is listed as accepted, but it is greater than this ceiling.
    OverCeiling(u32),
    /// Luck decides this figure, so the change is only printed.
    Unsteady,
    Worse,
}

impl Verdict {
    pub(crate) fn of(scenario: &str, change: &Change<'_>, accepted: &Accepted) -> Self {
        match accepted.ceiling(scenario, change.figure) {
            _ if scenario.starts_with(UNSTEADY) && change.figure != "overlaps" => Self::Unsteady,
            Some(ceiling) if change.size() <= f64::from(ceiling) => Self::Accepted,
            Some(ceiling) => Self::OverCeiling(ceiling),
            None if change.is_widespread => Self::Worse,
            None => Self::Gross,
        }
    }

    pub(crate) fn fails(self) -> bool {
        matches!(self, Self::Gross | Self::OverCeiling(_) | Self::Worse)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepted => f.write_str("accepted"),
            Self::OverCeiling(ceiling) => write!(f, "WORSE (its ceiling is {ceiling})"),
            Self::Gross => f.write_str("GROSS"),
            Self::Unsteady => f.write_str("unsteady"),
            Self::Worse => f.write_str("WORSE"),
        }
    }
}

/// Whether a worker with a tight timeout recovers is a matter of luck. No luck excuses two holders.
const UNSTEADY: &str = "worker/tight/";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::changes_for_the_worse;
    use crate::compare::tests::programs;

    /// The verdict on `figure`, given its old and its new value in each program.
    fn verdict(scenario: &str, figure: &str, old: [u32; 3], new: [u32; 3]) -> Verdict {
        let accepted = Accepted::parse("job/at/* keys,served 14 Why.").unwrap();
        let [old, new] = [old, new].map(|values| programs(figure, &values.map(|it| [it; 2])));
        Verdict::of(scenario, &changes_for_the_worse(&old, &new)[0], &accepted)
    }

    #[test]
    fn change_up_to_its_ceiling_passes() {
        assert!(!verdict("job/at/calm", "keys", [0, 0, 100], [1, 14, 114]).fails());
        assert!(!verdict("job/at/calm", "served", [40; 3], [26; 3]).fails());
    }

    #[test]
    fn change_beyond_its_ceiling_in_one_program_fails() {
        let more_keys = verdict("job/at/calm", "keys", [0, 0, 100], [1, 14, 115]);
        let fewer_calls = verdict("job/at/calm", "served", [40; 3], [26, 26, 25]);

        assert_eq!([more_keys, fewer_calls], [Verdict::OverCeiling(14); 2]);
        assert!(more_keys.fails());
    }

    #[test]
    fn change_that_is_not_listed_fails() {
        let everywhere = verdict("job/once/calm", "torn", [0; 3], [1; 3]);
        let in_one_program = verdict("job/once/calm", "torn", [0; 3], [0, 0, 1]);

        assert_eq!([everywhere, in_one_program], [Verdict::Worse, Verdict::Gross]);
        assert!(everywhere.fails() && in_one_program.fails());
    }

    #[test]
    fn unsteady_scenario_fails_only_for_overlaps() {
        assert!(!verdict("worker/tight/calm", "served", [40; 3], [0; 3]).fails());
        assert!(verdict("worker/tight/calm", "overlaps", [0; 3], [0, 0, 1]).fails());
    }
}
