//! Diagnostics on standard error.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write, stderr};

/// Writes one line, ignoring errors such as a closed terminal.
pub(crate) fn say(text: impl Display) {
    let _ = writeln!(stderr(), "distlock: {}", for_command(&text.to_string()));
}

/// Rewrites the advice in the library's errors, which names what only a program can call.
pub(crate) fn for_command(text: &str) -> String {
    text.replace("call the client's migrate()", "run `distlock migrate`")
        .replace(", and migrate() needs", ", and `distlock migrate` needs")
        .replace(" CREATE for migrate()", " CREATE for `distlock migrate`")
        .replace(", or raise max_key_bytes of the client", "")
}

/// Checks the result of writing to standard output. A broken pipe, as after `| head`, is not an
/// error.
pub(crate) fn written(result: io::Result<()>) -> Result<(), String> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write: {error}"))
        }
        _ => Ok(()),
    }
}
