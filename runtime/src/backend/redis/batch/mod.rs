//! The requests that are batched with concurrent ones.
//!
//! A batch follows no redirect, and resends no acquire. If a request was not executed, for example because
//! its slot has moved or its script is missing, the reply is `None`, and its caller sends it again.

use std::fmt;
use std::sync::Arc;

use super::connection::Connection;
use crate::backend::StoreResult;
use crate::backend::toolkit::batch::{Batcher, Link};

pub(crate) mod acquire;
pub(crate) mod fenced_acquire;
pub(crate) mod group;
pub(crate) mod parts;
pub(crate) mod release;
pub(crate) mod renew;
pub(crate) mod scripted;

/// The pending batches of one connection.
#[derive(Default)]
pub(crate) struct Batches {
    pub(crate) acquires: Arc<Batcher<acquire::Acquire>>,
    pub(crate) releases: Arc<Batcher<release::ExclusiveRelease>>,
    pub(crate) groups: Arc<group::GroupBatches>,
}

impl fmt::Debug for Batches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batches").finish_non_exhaustive()
    }
}

impl Link for Connection {
    fn is_idle(&self) -> bool {
        self.state().in_flight.count() == 0
    }

    fn check_in_step(&self) -> StoreResult<()> {
        self.state().check_in_step()
    }
}
