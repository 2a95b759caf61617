//! Rewords the library's errors for users of the command.
//!
//! The library's advice names Rust settings. A user of the command can change only its flags and the
//! URL. So print a `LockError` through [`explain`] or [`for_run`].

use distlock::__private::TLS_FEATURES;
use distlock::LockError;

use crate::args::RunArguments;

/// The text of `error`, in the command's terms.
pub(crate) fn explain(error: &LockError) -> String {
    reword(&error.to_string())
}

/// Replaces the library's settings in `text` with flags, and removes advice that has no flag.
pub(crate) fn reword(text: &str) -> String {
    outside_quotes(&text.replace(TLS_FEATURES, TLS_FEATURE), |part| {
        let part = part.split_once(CONNECT_LONGER).map_or(part, |(cause, _)| cause);
        PHRASES.iter().fold(part.to_owned(), |part, (from, to)| part.replace(from, to))
    })
}

/// The text of an error of `distlock run`, which keeps its advice to wait longer if `--wait` was given.
///
/// Without that flag the advice could mislead: `--wait` conflicts with `-n`, and with `--min-hold` it
/// can run a job twice.
pub(crate) fn for_run(error: &LockError, options: &RunArguments) -> String {
    if options.wait.is_none() {
        return explain(error);
    }
    let with_flag = outside_quotes(&error.to_string(), |part| {
        // The library names the time that was left for connecting, not the flag's value.
        match part.split_once("`wait`, which is ") {
            Some((advice, _)) => format!("{advice}--wait"),
            None => part.replace("`wait`", "--wait"),
        }
    });
    reword(&with_flag)
}

/// Applies `change` to the text outside double quotes. Keys and owners are quoted, so they stay as
/// the user wrote them.
fn outside_quotes(text: &str, change: impl Fn(&str) -> String) -> String {
    let mut is_escaped = false;
    let parts = text.split(|character| {
        let is_quote = character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_quote
    });
    let changed = |(at, part)| if at % 2 == 0 { change(part) } else { String::from(part) };
    parts.enumerate().map(changed).collect::<Vec<_>>().join("\"")
}

/// Begins the advice that ends an error of connecting.
const CONNECT_LONGER: &str = "; if connecting needs more time, raise `wait`";

const TLS_FEATURE: &str =
    "the feature \"tls\", which this distlock was built without: install it with --features tls";

/// The library's words, and the command's. These are phrases, because a bare name such as `min_hold`
/// could also be the user's file or a mistaken parameter of the URL.
const PHRASES: &[(&str, &str)] = &[
    (", or raise `wait`", ""),
    ("most of `wait`", "most of the wait"),
    ("max_holders is ", "--max-holders is "),
    ("min_hold is ", "--min-hold is "),
    ("with min_hold,", "with --min-hold,"),
    ("min_replicas: ", "--min-replicas: "),
    ("min_replicas asks ", "--min-replicas asks "),
    ("min_replicas needs ", "--min-replicas needs "),
    ("use a longer lease", "use a longer --lease"),
    ("call LockClient::migrate or ", ""),
    ("a second LockClient without redisson+ or LockFormat::Redisson", "a URL without redisson+"),
    ("LockFormat::Redisson is ", "redisson+ is "),
    (" or on the builder", ""),
];
