//! The text in which `play` passes its figures to `compare`: one line for each run, with tabs between its fields.

use std::collections::BTreeMap;

use crate::figures::Figures;
use crate::program::Program;

/// The runs of each program of one scenario. They differ only in their random numbers.
pub(crate) type Programs = BTreeMap<String, Vec<Figures>>;

pub(crate) struct Table {
    pub(crate) scenarios: BTreeMap<String, Programs>,
}

impl Table {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut scenarios = BTreeMap::<String, Programs>::new();
        for line in text.lines() {
            let (scenario, program, figures) =
                parse(line).ok_or_else(|| format!("not a run: {line}"))?;
            let programs = scenarios.entry(scenario.to_owned()).or_default();
            programs.entry(program.to_owned()).or_default().push(figures);
        }
        Ok(Self { scenarios })
    }
}

pub(crate) fn line(program: &Program, figures: &Figures) -> String {
    let figures = figures.iter().map(|(figure, value)| format!("\t{figure}={value}"));
    format!("{}\t{program}{}", program.scenario(), String::from_iter(figures))
}

fn parse(line: &str) -> Option<(&str, &str, Figures)> {
    let mut fields = line.split('\t');
    let (scenario, program) = (fields.next()?, fields.next()?);
    let figures = fields.map(|field| {
        let (figure, value) = field.split_once('=')?;
        Some((figure.to_owned(), value.parse().ok()?))
    });
    Some((scenario, program, figures.collect::<Option<_>>()?))
}
