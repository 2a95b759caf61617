//! Generates shell completions and man pages from the argument definitions.

use std::fs::create_dir_all;
use std::io::{self, Write, stdout};
use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::args::Arguments;

/// Writes the completion script for `shell`.
pub(crate) fn completions(shell: Shell) -> io::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "distlock", &mut script);
    stdout().write_all(&script)
}

/// Writes the man page, or those of all commands into a folder.
pub(crate) fn man(folder: Option<&Path>) -> io::Result<()> {
    match folder {
        Some(folder) => {
            create_dir_all(folder)?;
            clap_mangen::generate_to(Arguments::command(), folder)
        }
        None => Man::new(Arguments::command()).render(&mut stdout()),
    }
}
