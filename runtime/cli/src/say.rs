//! Diagnostics on standard error.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write, stderr};

/// Writes one line, ignoring errors such as a closed terminal.
pub(crate) fn say(text: impl Display) {
    let _ = writeln!(stderr(), "distlock: {text}");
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
