//! distlock as a contestant.

use std::ops::Range;
use std::time::Duration;

use distlock::settings::{LockClientBuilder, LockOptions};
use distlock::{LockClient, LockErrorKind, LockGuard, LockRequest, lock_key};

pub(crate) struct Distlock {
    client: LockClient,
    /// `None` for plain locks with the default options.
    options: Option<LockOptions>,
}

impl Distlock {
    pub(super) async fn connect(url: &str, lease: Duration) -> Self {
        Self::connect_as(Self::builder(url, lease)).await
    }

    /// Connects a client whose `local_handoff` is 100 ms instead of 20.
    pub(super) async fn connect_with_long_turns(url: &str, lease: Duration) -> Self {
        let builder = Self::builder(url, lease).local_handoff(1024, Duration::from_millis(100));
        Self::connect_as(builder).await
    }

    pub(super) async fn connect_with(url: &str, lease: Duration, options: LockOptions) -> Self {
        Self { options: Some(options), ..Self::connect(url, lease).await }
    }

    fn builder(url: &str, lease: Duration) -> LockClientBuilder {
        LockClient::builder().url(url).lease(lease).wait(FOREVER)
    }

    async fn connect_as(client: LockClientBuilder) -> Self {
        Self { client: client.connect().await.expect("the server runs"), options: None }
    }

    pub(crate) async fn section<T: Send>(&self, key: u64, body: impl FnOnce() -> T + Send) -> T {
        self.request(key).run(|_| async { body() }).await.expect("no loss")
    }

    pub(super) async fn cart(&self, keys: Range<u64>) {
        let keys = keys.map(|key| lock_key!("bench:lock:<key>"));
        self.client.lock_all(keys).run(|_| async {}).await.expect("no loss");
    }

    pub(super) async fn hold(&self, key: u64) -> LockGuard {
        self.request(key).acquire().await.expect("waits long enough")
    }

    pub(super) async fn hold_within(&self, key: u64, wait: Duration) -> Option<LockGuard> {
        match self.request(key).wait(wait).acquire().await {
            Err(error) if error.kind() == LockErrorKind::Timeout => None,
            outcome => Some(outcome.expect("the server runs")),
        }
    }

    pub(super) async fn hold_alone(&self, key: u64) -> LockGuard {
        self.plain(key).acquire().await.expect("waits long enough")
    }

    /// The request for `key`, for scenarios that use distlock's API directly.
    pub(crate) fn request(&self, key: u64) -> LockRequest {
        let request = self.plain(key);
        match &self.options {
            Some(options) => request.options(options.clone()),
            None => request,
        }
    }

    fn plain(&self, key: u64) -> LockRequest {
        self.client.lock(lock_key!("bench:lock:<key>"))
    }
}

const FOREVER: Duration = Duration::from_hours(1);
