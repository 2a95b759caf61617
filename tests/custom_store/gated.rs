//! The mock behind something that each request must pass first, such as a pool or a rate limit.

use std::sync::Arc;
use std::time::Duration;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use distlock::store::{BoxError, LockStore};

use crate::mock::Mock;

pub(crate) trait Gate: Send + Sync + 'static {
    /// The request keeps the result until it ends.
    fn pass(&self) -> impl Future<Output = Result<impl Send, BoxError>> + Send;
}

struct Gated<G>(Arc<G>, Mock);

pub(crate) async fn client_behind(gate: &Arc<impl Gate>, store: Mock) -> LockClient {
    builder_behind(gate, store).connect().await.unwrap()
}

pub(crate) fn builder_behind(gate: &Arc<impl Gate>, store: Mock) -> LockClientBuilder {
    let gate = Arc::clone(gate);
    let make = async move || Ok(Gated(Arc::clone(&gate), store.clone()));
    LockClient::builder().store(make)
}

impl<G: Gate> LockStore for Gated<G> {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let _passed = self.0.pass().await?;
        self.1.take(key, owner, lease).await
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let _passed = self.0.pass().await?;
        self.1.renew(key, owner, lease).await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        let _passed = self.0.pass().await?;
        self.1.release(key, owner, keep).await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        let _passed = self.0.pass().await?;
        self.1.holder(key).await
    }
}
