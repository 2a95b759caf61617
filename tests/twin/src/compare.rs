//! Decides whether a figure of a scenario has become worse, or only differs by chance.
//!
//! A program is worse if each of its new values is worse than each old one, by a tenth and by more than the
//! values of one build differ among themselves. A scenario is worse if its worse programs outnumber its better
//! ones by the root of twice their sum. That is a sign test: it takes two programs if none is better.

use std::collections::BTreeSet;
use std::fmt;

use crate::figures::{Figures, is_better_if_higher, is_time};
use crate::table::Programs;

/// A figure that has become worse in one scenario.
pub(crate) struct Change<'a> {
    pub(crate) figure: &'a str,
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
    let (mut worse, mut better) = (Vec::new(), 0);
    for (program, runs) in old {
        let is = new.get(program).and_then(|runs| Spread::of(figure, runs));
        let (Some(was), Some(is)) = (Spread::of(figure, runs), is) else { continue };
        let noise = (was.worst - was.best).max(is.worst - is.best).max(was.worst.abs() / 10.0);
        let noise = noise.max(least_noise(figure));
        better += usize::from(was.best - is.worst > noise);
        if is.best - was.worst > noise {
            worse.push(Example { program, was: was.worst.abs(), is: is.best.abs() });
        }
    }
    let (count, lead) = (worse.len(), worse.len().saturating_sub(better));
    let example = worse.into_iter().max_by(|a, b| a.size().total_cmp(&b.size()))?;
    (lead * lead >= 2 * (count + better)).then_some(Change {
        figure,
        worse: count,
        better,
        example,
    })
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

impl Example<'_> {
    fn size(&self) -> f64 {
        (self.is - self.was).abs() / (self.was + 1.0)
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { figure, worse, better, example: Example { program, was, is } } = self;
        write!(f, "{figure}: {worse} worse, {better} better; {was} -> {is} in {program}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether `figure` is flagged, given the values of each program's runs.
    fn is_worse(figure: &str, old: &[&[u32]], new: &[&[u32]]) -> bool {
        let programs = |programs: &[&[u32]]| {
            let run = |value: &u32| Figures::from([(figure.to_owned(), f64::from(*value))]);
            let runs = programs.iter().map(|values| values.iter().map(run).collect());
            (0..).map(|seed: u32| seed.to_string()).zip(runs).collect()
        };
        !changes_for_the_worse(&programs(old), &programs(new)).is_empty()
    }

    #[test]
    fn fewer_calls_served_and_more_requests_are_worse() {
        let (low, high): (&[&[u32]], &[&[u32]]) = (&[&[30], &[30]], &[&[50], &[50]]);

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
        assert!(!is_worse("requests", &[&[20, 40], &[20, 40]], &[&[50, 50], &[50, 50]]));
    }

    #[test]
    fn one_worse_program_is_chance() {
        assert!(!is_worse("requests", &[&[20], &[20]], &[&[50], &[20]]));
    }
}
