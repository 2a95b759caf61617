//! The names by which the front and the keeper recognise each other.

/// The keeper's process name. `killall -9 distlock` misses it, so it can still end the command.
pub(super) const KEEPER: &str = "lock-keeper";

/// The environment variable with the front's process id.
pub(super) const FRONT: &str = "DISTLOCK_FRONT";
