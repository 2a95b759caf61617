//! Parses the command line, and says what is wrong with it.

use std::env;
use std::ffi::OsString;

use clap::Parser;
use clap::error::ContextKind;

use crate::args::{Arguments, Command};
use crate::exit;
use crate::say::say;
use crate::url_file::may_have_secret;

/// The arguments, or the exit code once the help or an error has been printed.
pub(crate) fn parse() -> Result<Arguments, u8> {
    let words: Vec<_> = env::args_os().collect();
    let arguments = Arguments::try_parse_from(&words).map_err(|error| report(error, &words))?;
    if let Command::Run(run) = &arguments.command {
        // In `run -- sudo reboot`, "sudo" would be taken for the key.
        let from_dashes = words.iter().skip_while(|word| *word != "--").count();
        if from_dashes > run.command.len() + 1 {
            say("the key is missing: write distlock run KEY -- COMMAND");
            return Err(exit::FAILED);
        }
    }
    Ok(arguments)
}

fn report(mut error: clap::Error, words: &[OsString]) -> u8 {
    if !error.use_stderr() {
        let _ = error.print();
        return 0;
    }
    // For an unknown option, this is the tip to pass it as a value, which nobody has meant.
    error.remove(ContextKind::Suggested);
    let text = error.to_string();
    let mut secrets =
        words.iter().filter_map(|word| word.to_str()).filter(|it| may_have_secret(it));
    if secrets.any(|secret| text.contains(secret)) {
        say("the URL cannot be passed as an argument: set DISTLOCK_URL, or put it in a file and \
             pass --url-file");
    } else {
        let _ = error.print();
    }
    exit::FAILED
}
