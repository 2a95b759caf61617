//! Exit codes. The codes of `run` follow `timeout` and `env`.

/// The request was valid but not carried out, or `doctor` found a problem.
pub(crate) const NOT_DONE: u8 = 1;
/// The lock was lost while the command ran.
pub(crate) const LOST: u8 = 123;
/// Somebody else has the lock.
pub(crate) const BUSY: u8 = 124;
/// A request to the store failed, or the arguments are invalid.
pub(crate) const FAILED: u8 = 125;
/// The command exists but cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;
/// There is no such command.
pub(crate) const NOT_FOUND: u8 = 127;
/// Added to the number of the signal that ended a command.
pub(crate) const BY_SIGNAL: u8 = 128;
