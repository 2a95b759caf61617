//! The requests that go to a server together with others of their moment.

use super::connection::Connection;
use crate::backend::batch::Link;

pub(crate) mod acquire;
pub(crate) mod group;
pub(crate) mod release;
pub(crate) mod renew;

impl Link for Connection {
    fn is_idle(&self) -> bool {
        self.state().in_flight.under_way() == 0
    }
}
