//! The options of a lock, with their defaults and limits.

pub use self::kind::LockKind;
pub use self::lock_options::{LockOptions, OnLost, Release};
pub(crate) use self::settings::{Capacity, OutermostOptions, Settings};

mod kind;
mod lock_options;
mod pairs;
mod settings;
