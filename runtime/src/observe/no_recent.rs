//! A no-op replacement for `recent.rs` without the page that shows it.

use crate::backend::Lock;
use crate::error::LockError;
use crate::options::Settings;
use crate::protocol::hold::Loss;
use crate::util::clock::Clock;

#[derive(Debug)]
pub(crate) struct Recent;

impl Recent {
    pub(crate) fn new(_: Clock) -> Self {
        Self
    }

    pub(crate) fn lost(&self, _: &Lock, _: Loss) {}

    pub(crate) fn refused(&self, _: &LockError, _: &Settings) {}
}
