//! The command `distlock`: runs programs under locks, and shows and frees them.

use std::process::ExitCode;

use distlock::LockClient;
use tokio::runtime::Builder;

use crate::args::{Command, StoreArguments};
use crate::say::{say, written};

mod args;
mod doctor;
mod duration;
mod exit;
mod generate;
mod inspect;
mod json;
mod ls;
mod pattern;
mod run;
mod say;
mod store;
mod table;
mod text;
mod unlock;
mod url_file;
mod usage;
mod watch;

fn main() -> ExitCode {
    let arguments = match usage::parse() {
        Ok(arguments) => arguments,
        Err(code) => return code.into(),
    };
    let store = &arguments.store;
    let code = match &arguments.command {
        Command::Run(options) => run::run(store, options),
        Command::Ls(options) => read(store, async |locks| ls::list(locks, options).await),
        Command::Inspect(options) => {
            read(store, async |locks| inspect::inspect(locks, options).await)
        }
        Command::Watch(options) => {
            read(store, async |locks| watch::watch(locks, store, options).await)
        }
        Command::Unlock(options) => look(store, async |locks| unlock::unlock(locks, options).await),
        Command::Doctor(options) => finish(doctor::examine(store, options)),
        Command::Migrate => look(store, async |locks| {
            locks.migrate().await.map_err(|error| error.to_string())?;
            Ok(0)
        }),
        Command::Completions { shell } => {
            finish(async { written(generate::completions(*shell)).map(|()| 0) })
        }
        Command::Man { folder } => {
            finish(async { written(generate::man(folder.as_deref())).map(|()| 0) })
        }
    };
    code.into()
}

/// Connects to the store and runs `action`. Returns the exit code.
fn look(store: &StoreArguments, action: impl AsyncFnOnce(&LockClient) -> Result<u8, String>) -> u8 {
    finish(async {
        let locks = store::builder(store)?.connect().await.map_err(|error| error.to_string())?;
        action(&locks).await
    })
}

/// Like [`look`], for a user who may have no right to write.
fn read(store: &StoreArguments, action: impl AsyncFnOnce(&LockClient) -> Result<u8, String>) -> u8 {
    finish(async {
        let locks = store::builder(store)?.read_only().connect().await;
        action(&locks.map_err(|error| error.to_string())?).await
    })
}

fn finish(action: impl Future<Output = Result<u8, String>>) -> u8 {
    let runtime = Builder::new_current_thread().enable_all().build();
    let done =
        runtime.map_err(|error| error.to_string()).and_then(|runtime| runtime.block_on(action));
    done.unwrap_or_else(|error| {
        say(error);
        exit::FAILED
    })
}
