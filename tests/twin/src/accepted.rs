//! The changes for the worse that are intended, from `accepted.txt`.

pub(crate) struct Accepted(Vec<Line>);

struct Line {
    /// A pattern of `service/way/trouble`.
    scenarios: String,
    figures: String,
    /// By how much a figure may become worse in one program, in the figure's unit.
    ceiling: u32,
}

impl Accepted {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        let lines = lines.map(|line| {
            Line::parse(line).ok_or_else(|| {
                format!(
                    "an accepted change needs service/way/trouble, figures, a whole number as its \
                     ceiling, and a reason: {line}"
                )
            })
        });
        lines.collect::<Result<_, _>>().map(Self)
    }

    /// By how much `figure` may become worse in a program of `scenario`, if a line lists it.
    pub(crate) fn ceiling(&self, scenario: &str, figure: &str) -> Option<u32> {
        self.0.iter().filter(|line| line.lists(scenario, figure)).map(|line| line.ceiling).max()
    }
}

impl Line {
    fn parse(line: &str) -> Option<Self> {
        match Vec::from_iter(line.split_whitespace())[..] {
            [scenarios, figures, ceiling, _, ..] if scenarios.split('/').count() == 3 => {
                let (scenarios, figures) = (scenarios.to_owned(), figures.to_owned());
                Some(Self { scenarios, figures, ceiling: ceiling.parse().ok()? })
            }
            _ => None,
        }
    }

    fn lists(&self, scenario: &str, figure: &str) -> bool {
        let is_among = |wanted: &str, word| wanted.split(',').any(|it| it == word);
        let mut parts = self.scenarios.split('/').zip(scenario.split('/'));
        parts.all(|(wanted, part)| wanted == "*" || is_among(wanted, part))
            && is_among(&self.figures, figure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_accepts_only_its_own_scenarios_and_figures() {
        let text = "# A comment\n\njob/at,once/* keys,requests 14 Why.";
        let accepted = Accepted::parse(text).unwrap();

        assert_eq!(accepted.ceiling("job/at/calm", "keys"), Some(14));
        assert_eq!(accepted.ceiling("job/once/loss", "requests"), Some(14));
        assert_eq!(accepted.ceiling("job/at/calm", "served"), None);
        assert_eq!(accepted.ceiling("job/at+spawn/calm", "keys"), None);
    }

    #[test]
    fn highest_ceiling_counts_if_two_lines_list_a_figure() {
        let accepted = Accepted::parse("job/*/* keys 2 Why.\njob/at/* keys 14 Why.").unwrap();

        assert_eq!(accepted.ceiling("job/at/calm", "keys"), Some(14));
        assert_eq!(accepted.ceiling("job/once/calm", "keys"), Some(2));
    }

    #[test]
    fn line_without_a_reason_is_refused() {
        assert!(Accepted::parse("job/at/* keys 14").is_err());
    }

    #[test]
    fn line_without_a_ceiling_is_refused() {
        assert!(Accepted::parse("job/at/* keys The claim stays longer.").is_err());
        assert!(Accepted::parse("job/at/* keys inf The claim stays longer.").is_err());
    }
}
