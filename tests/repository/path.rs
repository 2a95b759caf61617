//! The path through the manual to a first service, as CONTRIBUTING.md defines it.

use std::path::Path;

use crate::links::{definitions, read};

const PAGES: [&str; 7] = [
    "README.md",
    "runtime/docs/getting-started.md",
    "runtime/docs/concepts.md",
    "runtime/docs/guarantees.md",
    "runtime/docs/recipes.md",
    "runtime/docs/testing.md",
    "runtime/docs/deploying.md",
];

#[test]
fn next_leads_from_each_page_to_the_following_one() {
    for [page, following] in PAGES.map(Path::new).array_windows() {
        let text = read(page);
        let (_, next) = up_to_next(page, &text);

        let link = next.split_once(']').unwrap_or_else(|| panic!("{}: no link", page.display())).1;
        let label_or_target = link[1..].split([']', ')']).next().unwrap();
        let defined = definitions(&text);
        let target = defined.get(label_or_target).map_or(label_or_target, String::as_str);

        assert_eq!(page.with_file_name(target), *following, "after {}", page.display());
    }
}

#[test]
fn path_has_at_most_7500_words() {
    let counts = PAGES.map(|page| {
        let text = read(Path::new(page));
        let (above, next) = up_to_next(Path::new(page), &text);
        let is_read_whole = page == "README.md";
        (page, if is_read_whole { words(&text) } else { words(above) + words(next) })
    });

    let total: usize = counts.iter().map(|(_, words)| words).sum();
    assert!(total <= 7500, "move a topic off the path, which has {total} words: {counts:#?}");
}

/// The text above the heading "Next", and the section that this heading begins.
fn up_to_next<'a>(page: &Path, text: &'a str) -> (&'a str, &'a str) {
    let start = text.find("## Next\n").unwrap_or_else(|| panic!("{}: no Next", page.display()));
    let (above, rest) = text.split_at(start);
    (above, rest.split_once("\n## ").map_or(rest, |(next, _)| next))
}

fn words(text: &str) -> usize {
    let lines = text.lines().filter(|line| definitions(line).is_empty());
    lines.flat_map(str::split_whitespace).count()
}
