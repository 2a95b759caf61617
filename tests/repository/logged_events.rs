//! The manual quotes the opening words of every log message, so that a search for a log line finds its remedy.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use testkit::repository;

#[test]
fn page_on_operating_quotes_every_log_message() {
    let quotes = quotes();
    let mut messages = messages();

    messages.retain(|message| !quotes.iter().any(|quote| message.begins_with(quote)));

    assert!(messages.is_empty(), "quote the opening words of these in operating.md: {messages:#?}");
}

#[test]
fn each_quote_on_the_page_on_operating_begins_one_log_message() {
    let messages = messages();
    let mut quotes = quotes();

    quotes.retain(|quote| messages.iter().filter(|it| it.begins_with(quote)).count() != 1);

    assert!(quotes.is_empty(), "in operating.md, these begin no message or several: {quotes:#?}");
}

/// A message, or a quote of one.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    /// Its level, or [`REASON`].
    table: String,
    text: String,
}

impl Message {
    fn begins_with(&self, quote: &Self) -> bool {
        self.table == quote.table && self.text.starts_with(&quote.text)
    }
}

/// The quotes in the first column of each table on logs. The table's header quotes its level.
fn quotes() -> Vec<Message> {
    let page = fs::read_to_string(repository().join("runtime/docs/operating.md")).unwrap();
    let logs = page.split("\n## ").find(|section| section.starts_with("Log messages\n")).unwrap();
    let mut quotes = Vec::new();
    for table in logs.split("\n\n").filter(|block| block.starts_with('|')) {
        let cells = table.lines().map(|row| row.split('|').nth(1).unwrap());
        let mut quoted = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let table = quoted.next().unwrap();
        quotes.extend(quoted.map(|text| Message { table: table.into(), text: text.into() }));
    }
    quotes
}

/// Every message in the library's source.
fn messages() -> BTreeSet<Message> {
    let mut messages = BTreeSet::new();
    collect(&repository().join("runtime/src"), &mut messages);
    messages
}

fn collect(path: &Path, messages: &mut BTreeSet<Message>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect(&entry.unwrap().path(), messages);
        }
        return;
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return;
    }
    let source = fs::read_to_string(path).unwrap();
    for (call, table) in CALLS {
        for (at, _) in source.match_indices(call) {
            let (before, arguments) = (&source[..at], source[at + call.len()..].trim_start());
            let level = || LEVELS.into_iter().find(|level| arguments.starts_with(level));
            // Without a level, this is the definition of a macro.
            let Some(table) = table.or_else(level) else { continue };
            // These two files only pass on the text that a store gives them.
            let passes_on = ["postgres/shared.rs", "telemetry/setup.rs"];
            if table != REASON || !passes_on.iter().any(|file| path.ends_with(file)) {
                messages
                    .insert(Message { table: table.into(), text: text(path, before, arguments) });
            }
        }
    }
}

/// The message among the `arguments` of a call, which comes after the code `before` in the file `path`.
/// It is the first string, or else a constant or a variable `text`. Values are replaced by `…`.
fn text(path: &Path, before: &str, arguments: &str) -> String {
    let arguments = arguments.split_once(");").map_or(arguments, |(inside, _)| inside);
    let defined = |start: &str| before.rsplit_once(start).and_then(|(_, rest)| first_string(rest));
    let text = match first_string(arguments).as_deref() {
        Some("{TEXT}") => defined("const TEXT"),
        Some("{text}") => defined("let text"),
        Some(text) => Some(text.to_owned()),
        None if arguments.contains("text") => defined("let text"),
        None => constant_beside(path, arguments.split('.').next().unwrap()),
    };
    let text = text.unwrap_or_else(|| panic!("{}: no message in {arguments}", path.display()));
    let mut parts = text.split('{');
    let start = parts.next().unwrap().to_owned();
    parts.fold(start, |text, part| text + "…" + part.split_once('}').map_or(part, |(_, rest)| rest))
}

/// The string constant `name`, from a file in the folder of `path`.
fn constant_beside(path: &Path, name: &str) -> Option<String> {
    fs::read_dir(path.parent().unwrap()).unwrap().find_map(|entry| {
        let source = fs::read_to_string(entry.unwrap().path()).ok()?;
        first_string(source.split_once(&format!("const {name}:"))?.1)
    })
}

/// The first string literal in `code`, up to any escaped quote, with its lines joined.
fn first_string(code: &str) -> Option<String> {
    let literal = code.split('"').nth(1)?;
    Some(literal.split("\\\n").map(str::trim_start).collect())
}

/// The code that logs a message, and the message's table unless the first argument is its level.
const CALLS: [(&str, Option<&str>); 6] = [
    ("event!(", None),
    ("within_limit!(", None),
    ("tracing::error!(", Some("ERROR")),
    ("tracing::warn!(", Some("WARN")),
    ("StoreWarning::Setting {", Some(REASON)),
    ("shared.warn(", Some(REASON)),
];

const LEVELS: [&str; 5] = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The field with the text of a `StoreWarning::Setting`. All those warnings have the same message.
const REASON: &str = "distlock.reason";
