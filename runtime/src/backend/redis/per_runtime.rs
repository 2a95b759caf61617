//! The connection that serves the requests of one runtime.

use std::sync::Arc;

use super::channel::RedisChannel;
use super::connection::state::{ConnectionState, Owner};
use super::server::Server;
use crate::backend::StoreResult;
use crate::backend::toolkit::per_runtime::PerRuntime;
use crate::backend::toolkit::reporter::Reporter;

impl PerRuntime<RedisChannel> {
    /// The channel of the calling runtime to `server`, opened if need be.
    pub(super) fn open_to(
        &self,
        server: &Arc<Server>,
    ) -> impl Future<Output = StoreResult<Arc<RedisChannel>>> + Send + use<> {
        let server = Arc::clone(server);
        self.open(|reporter| RedisChannel::open(server, Arc::new(reporter), None))
    }
}

impl Owner for Reporter {
    fn closed(&self, _connection: &ConnectionState) {
        Self::closed(self);
    }
}
