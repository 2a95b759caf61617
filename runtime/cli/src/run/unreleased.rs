//! Tells the user of a lock whose release the store has not confirmed.

use distlock::__private::Expiry;
use distlock::LockClient;

use crate::args::{RunArguments, StoreArguments};
use crate::say::say;
use crate::store::is_quorum;
use crate::text::{time, visible};

/// Says how long the lock of `owner` may stay, and how to free it sooner.
pub(super) fn report(
    locks: &LockClient,
    store: &StoreArguments,
    options: &RunArguments,
    owner: &str,
) {
    let key = &options.key;
    let stays = match locks.__expiry() {
        Expiry::WithLease => format!("for up to {}", time(options.lease)),
        Expiry::WithSession(_) => "until the session times out".to_owned(),
        // The exit of this process frees it.
        Expiry::WithProcess => return,
    };
    // A quorum has no forced unlock.
    let remedy = unlock_command(store, key, owner)
        .filter(|_| !is_quorum(locks))
        .map(|command| format!(". To free it sooner, run this once the store is back: {command}"));
    say(format_args!(
        "the store has not confirmed the release, so {key:?} may stay locked {stays}{}",
        remedy.unwrap_or_default()
    ));
}

/// The command names the owner, so that it does no harm once somebody else holds the key. `None` if it
/// cannot be printed so that it is safe to copy.
fn unlock_command(store: &StoreArguments, key: &str, owner: &str) -> Option<String> {
    let mut words = vec!["distlock", "unlock", "--owner", owner];
    // A pipe, as from `<(…)`, cannot be read again.
    if let Some(file) = store.url_file.as_ref().filter(|file| file.is_file()) {
        words.extend(["--url-file", file.to_str()?]);
    }
    words.extend(key.starts_with('-').then_some("--"));
    words.push(key);
    let command = shlex::try_join(words).ok()?;
    // `visible` doubles each backslash, and escapes what a terminal would hide or obey.
    (visible(&command) == command.replace('\\', r"\\")).then_some(command)
}
