//! Gives every server the same flush time, whatever the machine's disk.

use std::env;
use std::path::Path;
use std::process::Command;

/// Whether this process runs under `flush.c`.
pub(crate) fn is_replaced() -> bool {
    env::var_os(MARK).is_some()
}

/// Compiles `flush.c`, and returns the command that runs `program` under it.
pub(crate) fn command(program: &Path) -> Command {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/stores/peers/flush.c");
    let wrapper = concat!(env!("CARGO_TARGET_TMPDIR"), "/flush");
    let compiled = Command::new("cc").args(["-pthread", source, "-o", wrapper]).status();
    assert!(compiled.expect("cc is installed").success(), "--peers needs Linux and its headers");
    let mut command = Command::new(wrapper);
    command.arg(MICROSECONDS).arg(program).env(MARK, "1");
    command
}

const MARK: &str = "DISTLOCK_FLUSH_IS_REPLACED";

/// The timer and the wake-ups add about a tenth of a millisecond.
const MICROSECONDS: &str = "900";
