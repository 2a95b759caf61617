//! Servers of the service in the manual's page on gRPC. `tests/peers` calls them too.

mod instance;
pub(crate) mod probe;
pub(crate) mod proto;

pub(crate) use instance::{Instance, PATIENCE};
pub(crate) use probe::{Probe, Seen, serve_locked};

pub(crate) const TOKEN: &str = "sesame";
