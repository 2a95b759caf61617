use std::time::Duration;

use distlock::LockClient;
use distlock::layer::{Hold, LockLayer};

fn lock(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "export").hold(Hold::UntilBodyEnd).max_hold(Duration::from_mins(5))
}
