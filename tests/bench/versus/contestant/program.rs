//! Contestants in other languages, each a separate program. `tests/peers/bench` fetches them and
//! passes their paths in environment variables.

use std::env;
use std::process::Command;

use super::Name;

/// Whether the contestant is written in another language.
pub(super) fn is_foreign(name: Name) -> bool {
    variable_of(name).is_some()
}

/// The contestant's command, without the job's arguments. `None` if the contestant runs in this
/// binary or is not installed.
pub(crate) fn of(name: Name) -> Option<Command> {
    let found = env::var_os(variable_of(name)?)?;
    Some(match name {
        Name::Redisson => {
            let mut java = Command::new("java");
            java.arg("-cp").arg(found).arg("Bench");
            java
        }
        _ => Command::new(found),
    })
}

fn variable_of(name: Name) -> Option<&'static str> {
    match name {
        Name::Redisson => Some("DISTLOCK_PEERS_REDISSON"),
        Name::Redislock | Name::Redsync => Some("DISTLOCK_PEERS_GO"),
        _ => None,
    }
}
