//! The list of releases, from `releases.txt`.

#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) version: &'static str,
    pub(crate) commit: &'static str,
    /// The version of what the release writes to the stores.
    pub(crate) format: u8,
}

/// Every release, oldest first.
pub(crate) fn all() -> impl Iterator<Item = Release> {
    let lines = include_str!("releases.txt").lines();
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let [version, commit, format] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("releases.txt: expected a version, a commit and a format, found {line:?}")
        };
        Release { version, commit, format: format.parse().expect("a format is a number") }
    })
}

/// The commit of the last release.
pub(crate) fn last() -> &'static str {
    all().last().expect("there are releases").commit
}
