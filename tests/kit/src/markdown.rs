//! The code that a page prints, for tests that run or compare it.

/// The fenced blocks of a Markdown text: the language of each, such as `rust,ignore`, and its code.
pub fn code_blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').expect("the code begins on a new line"))
}

/// The code of the first block that contains `text`. Panics if there is none.
pub fn code_block_with<'a>(page: &'a str, text: &str) -> &'a str {
    let found = code_blocks(page).find(|(_, code)| code.contains(text));
    found.unwrap_or_else(|| panic!("no code block contains {text:?}")).1
}

/// The text under the heading `## title`, with its subsections. Panics if there is no such heading.
pub fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let found = page.split("\n## ").find_map(|part| part.strip_prefix(title)?.strip_prefix('\n'));
    found.unwrap_or_else(|| panic!("no section is called {title:?}"))
}
