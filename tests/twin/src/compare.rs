//! Decides whether a figure of a scenario has become worse, or only differs by chance.
//!
//! A program is worse if each of its new values is worse than each old one, by a tenth and by more than the
//! values of one build differ among themselves. A scenario is worse if its worse programs outnumber its better
//! ones by the root of twice their sum. That is a sign test: it takes two programs if none is better.
//!
//! One program is enough if its change is *gross*: a harm appears in each new run and in no old one, or each new
//! run serves at most half as many calls as each old one.

use std::collections::BTreeSet;
use std::fmt;

use crate::figures::{Figures, is_better_if_higher, is_harm, is_time};
use crate::table::Programs;

/// A figure that has become worse in one scenario.
pub(crate) struct Change<'a> {
    pub(crate) figure: &'a str,
    /// Whether the sign test has found it. Otherwise it rests on a gross change in one program.
    pub(crate) is_widespread: bool,
    worse: usize,
    better: usize,
    /// The program that has changed most.
    example: Example<'a>,
}

struct Example<'a> {
    program: &'a str,
    was: f64,
    is: f64,
}

/// The range of a figure in the runs of one program. It is negated if necessary, so that higher is worse.
#[derive(Clone, Copy)]
struct Spread {
    best: f64,
    worst: f64,
}

pub(crate) fn changes_for_the_worse<'a>(old: &'a Programs, new: &'a Programs) -> Vec<Change<'a>> {
    let runs = old.values().chain(new.values()).flatten();
    let figures = BTreeSet::from_iter(runs.flat_map(Figures::keys));
    figures.into_iter().filter_map(|figure| change(figure, old, new)).collect()
}

fn change<'a>(figure: &'a str, old: &'a Programs, new: &'a Programs) -> Option<Change<'a>> {
    let (mut worse, mut better, mut has_gross) = (Vec::new(), 0, false);
    for (program, runs) in old {
        let is = new.get(program).and_then(|runs| Spread::of(figure, runs));
        let (Some(was), Some(is)) = (Spread::of(figure, runs), is) else { continue };
        let noise = (was.worst - was.best).max(is.worst - is.best).max(was.worst.abs() / 10.0);
        let noise = noise.max(least_noise(figure));
        better += usize::from(was.best - is.worst > noise);
        let is_gross = is_gross(figure, was, is);
        has_gross |= is_gross;
        if is_gross || is.best - was.worst > noise {
            worse.push(Example { program, was: was.worst.abs(), is: is.best.abs() });
        }
    }
    let (count, lead) = (worse.len(), worse.len().saturating_sub(better));
    let example = worse.into_iter().max_by(|a, b| a.size().total_cmp(&b.size()))?;
    let is_widespread = lead * lead >= 2 * (count + better);
    (has_gross || is_widespread).then_some(Change {
        figure,
        is_widespread,
        worse: count,
        better,
        example,
    })
}

fn is_gross(figure: &str, was: Spread, is: Spread) -> bool {
    if is_better_if_higher(figure) {
        let (fewest_before, most_now) = (-was.worst, -is.best);
        fewest_before > 0.0 && most_now * 2.0 <= fewest_before
    } else {
        is_harm(figure) && was.worst == 0.0 && is.best > 0.0
    }
}

fn least_noise(figure: &str) -> f64 {
    if is_time(figure) {
        // Times are rounded to milliseconds.
        1.0
    } else if figure.ends_with("requests") {
        // Luck decides whether an instance opens its second connection, and then sends heartbeats on it.
        10.0
    } else {
        0.0
    }
}

impl Spread {
    /// A count that is missing is zero. A time that is missing was never measured, and cannot be compared.
    fn of(figure: &str, runs: &[Figures]) -> Option<Self> {
        let sign = if is_better_if_higher(figure) { -1.0 } else { 1.0 };
        let missing = (!is_time(figure)).then_some(0.0);
        let values = runs.iter().filter_map(|run| run.get(figure).copied().or(missing));
        let values = values.map(|value| value * sign);
        Some(Self { best: values.clone().reduce(f64::min)?, worst: values.reduce(f64::max)? })
    }
}

impl Change<'_> {
    /// By how much the figure has become worse, in the program where it has changed most.
    pub(crate) fn size(&self) -> f64 {
        self.example.size()
    }
}

impl Example<'_> {
    fn size(&self) -> f64 {
        (self.is - self.was).abs()
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { figure, worse, better, example: Example { program, was, is }, .. } = self;
        write!(f, "{figure}: {worse} worse, {better} better; {was} -> {is} in {program}")
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A scenario with one figure, given its values in the two runs of each program.
    pub(crate) fn programs(figure: &str, values: &[[u32; 2]]) -> Programs {
        let run = |value: u32| Figures::from([(figure.to_owned(), f64::from(value))]);
        let runs = values.iter().map(|values| values.map(run).into());
        (0..).map(|seed: u32| seed.to_string()).zip(runs).collect()
    }

    fn is_worse(figure: &str, old: &[[u32; 2]], new: &[[u32; 2]]) -> bool {
        !changes_for_the_worse(&programs(figure, old), &programs(figure, new)).is_empty()
    }

    #[test]
    fn fewer_calls_served_and_more_requests_are_worse() {
        let (low, high) = (&[[30; 2]; 2], &[[50; 2]; 2]);

        assert!(is_worse("served", high, low) && !is_worse("served", low, high));
        assert!(is_worse("requests", low, high) && !is_worse("requests", high, low));
    }

    #[test]
    fn harm_that_the_old_build_never_counted_is_worse() {
        let programs =
            |run: Figures| ["a", "b"].map(|it| (it.to_owned(), vec![run.clone()])).into();
        let (old, new) = (programs(Figures::new()), programs([("torn".to_owned(), 1.0)].into()));

        assert_eq!(changes_for_the_worse(&old, &new).len(), 1);
    }

    #[test]
    fn difference_within_the_spread_of_one_build_is_chance() {
        assert!(!is_worse("requests", &[[20, 40]; 2], &[[50; 2]; 2]));
    }

    #[test]
    fn one_worse_program_is_chance() {
        assert!(!is_worse("requests", &[[20; 2]; 2], &[[50; 2], [20; 2]]));
    }

    #[test]
    fn one_program_that_serves_half_as_many_calls_is_worse() {
        let is_worse = |runs| is_worse("served", &[[40; 2]; 3], &[[40; 2], [40; 2], runs]);

        assert!(is_worse([0, 0]) && is_worse([20, 20]));
        assert!(is_worse([0, 20]), "however much its runs differ");
        assert!(!is_worse([0, 21]));
    }

    #[test]
    fn program_that_never_served_a_call_is_not_worse() {
        assert!(!is_worse("served", &[[0; 2]], &[[0; 2]]));
    }

    #[test]
    fn one_program_with_a_new_harm_in_all_its_runs_is_worse() {
        for harm in ["overlaps", "overtaken", "torn", "doubled"] {
            let is_worse = |runs| is_worse(harm, &[[0; 2]; 3], &[[0; 2], [0; 2], runs]);

            assert!(is_worse([1_000, 1_000]) && is_worse([1, 1]), "{harm}");
            assert!(is_worse([1, 1_000]), "{harm}, however much its runs differ");
        }
    }

    #[test]
    fn harm_in_one_program_is_chance_if_a_new_run_lacks_it_or_an_old_run_has_it() {
        assert!(!is_worse("torn", &[[0, 0]], &[[0, 1]]));
        assert!(!is_worse("torn", &[[0, 1]], &[[1, 1]]));
    }

    #[test]
    fn better_programs_do_not_make_up_for_a_gross_change() {
        assert!(is_worse("served", &[[40; 2]; 3], &[[80; 2], [80; 2], [0; 2]]));
        assert!(is_worse("overlaps", &[[5; 2], [5; 2], [0; 2]], &[[0; 2], [0; 2], [1; 2]]));
    }
}
