//! Contestants in other languages, each a program of its own. `tests/peers/bench` fetches them, and says by
//! variables where they are.

use std::env;
use std::process::Command;

use super::Name;

/// Whether it is written in another language.
pub(super) fn is_foreign(name: Name) -> bool {
    variable_of(name).is_some()
}

/// The program, without what it is to do. `None` if this one takes the part, or if it is not installed.
pub(crate) fn of(name: Name) -> Option<Command> {
    let found = env::var_os(variable_of(name)?)?;
    let source = |path| format!("{}/{path}", env!("CARGO_MANIFEST_DIR"));
    Some(match name {
        Name::PythonRedisLock => {
            let mut python = Command::new(found);
            python.arg(source("versus/contestant/python_redis_lock.py"));
            python
        }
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
        Name::PythonRedisLock => Some("DISTLOCK_PEERS_PYTHON"),
        Name::Redisson => Some("DISTLOCK_PEERS_REDISSON"),
        Name::Redislock | Name::Redsync => Some("DISTLOCK_PEERS_GO"),
        _ => None,
    }
}
