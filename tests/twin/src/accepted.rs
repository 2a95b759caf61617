//! The changes for the worse that are intended, from `accepted.txt`.

/// For each line, a pattern of scenarios and the figures that may be worse in them.
pub(crate) struct Accepted(Vec<(String, Vec<String>)>);

impl Accepted {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        let changes = lines.map(|line| match Vec::from_iter(line.split_whitespace())[..] {
            [pattern, figures, _, ..] if pattern.split('/').count() == 3 => {
                Ok((pattern.to_owned(), figures.split(',').map(str::to_owned).collect()))
            }
            _ => Err(format!(
                "an accepted change needs service/way/trouble, figures and a reason: {line}"
            )),
        });
        changes.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn lists(&self, scenario: &str, figure: &str) -> bool {
        self.0.iter().any(|(pattern, figures)| {
            let mut parts = pattern.split('/').zip(scenario.split('/'));
            parts.all(|(wanted, part)| wanted == "*" || wanted.split(',').any(|it| it == part))
                && figures.iter().any(|it| it == figure)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_accepts_only_its_own_scenarios_and_figures() {
        let accepted = Accepted::parse("# A comment\n\njob/at,once/* keys,requests Why.").unwrap();

        assert!(accepted.lists("job/at/calm", "keys"));
        assert!(accepted.lists("job/once/loss", "requests"));
        assert!(!accepted.lists("job/at/calm", "served"));
        assert!(!accepted.lists("job/at+spawn/calm", "keys"));
    }

    #[test]
    fn line_without_a_reason_is_refused() {
        assert!(Accepted::parse("job/at/* keys").is_err());
    }
}
