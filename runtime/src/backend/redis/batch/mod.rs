//! The requests that are batched with concurrent ones.

use super::connection::Connection;
use crate::backend::batch::Link;

pub(crate) mod acquire;
pub(crate) mod fenced_acquire;
pub(crate) mod group;
pub(crate) mod parts;
pub(crate) mod release;
pub(crate) mod renew;

impl Link for Connection {
    fn is_idle(&self) -> bool {
        self.state().in_flight.under_way() == 0
    }
}
