//! A store of the user's own, behind the trait `LockStore`: how it is opened, what its faults cost, and what
//! `check_store` finds. `tests/behaviour/` runs on such a store too, under the name `custom`.

mod check;
mod faults;
mod gated;
mod jobs;
mod late_takes;
mod mock;
mod opening;
mod operating;
mod paused;
mod recovery;
mod sweep;
mod threads;

use std::time::Duration;

use distlock::LockKey;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn key(text: &str) -> LockKey {
    LockKey::literal(text.to_owned())
}
