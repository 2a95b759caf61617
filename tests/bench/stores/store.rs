//! The stores that are compared.

use distlock::LockClient;
use testkit::{Proxy, StoreServer};

/// A running store. Its servers stop on drop.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) name: &'static str,
    pub(crate) url: String,
    /// One proxy per server, for cutting the network. Empty for the file store.
    pub(crate) proxies: Vec<Proxy>,
    pub(crate) url_by_proxies: String,
    /// Keeps the servers running.
    _server: StoreServer,
}

impl Store {
    pub(crate) async fn start(name: &'static str) -> Self {
        let server = StoreServer::start(name).expect("it is one of the names");
        let addresses = server.addresses();
        let proxies: Vec<_> = addresses.iter().copied().map(Proxy::blind).collect();
        let by_proxies: Vec<_> = proxies.iter().map(Proxy::address).collect();
        let store = Self {
            name,
            url: server.url_by(&addresses),
            url_by_proxies: server.url_by(&by_proxies),
            proxies,
            _server: server,
        };
        store.client().migrate().await.expect("a new database takes the tables");
        store
    }

    /// A new client, which acts as another instance of a service.
    pub(crate) fn client(&self) -> LockClient {
        LockClient::builder().url(&self.url).build().expect("default settings work")
    }
}
