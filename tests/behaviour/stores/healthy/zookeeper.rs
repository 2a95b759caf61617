//! ZooKeeper. Its only routine maintenance is the removal of unused container nodes, which the kit's
//! server does every 100 ms during all moments.

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use testkit::{Proxy, ZookeeperServer, patient};

use super::calls::Kind;
use super::connections::{Closable, Connection};
use super::store::{Store, listed_keys};
use super::sweep::Sweep;

sweep! { one_server: Zookeeper::start(), [first_calls, closed_connections] }

struct Zookeeper {
    /// Lists the keys, since the nodes are named after their hashes.
    observer: LockClient,
    /// ZooKeeper has no command that closes a connection, so a proxy in front of it does that.
    front: Proxy,
    _server: ZookeeperServer,
}

impl Zookeeper {
    fn start() -> Self {
        let server = ZookeeperServer::start();
        let observer = patient(format!("zookeeper://{}", server.address())).build().unwrap();
        Self { observer, front: Proxy::blind(server.address().parse().unwrap()), _server: server }
    }
}

#[async_trait(?Send)]
impl Store for Zookeeper {
    fn builder(&self) -> LockClientBuilder {
        LockClient::builder().url(format!("zookeeper://{}", self.front.address()))
    }

    fn kinds(&self) -> &'static [Kind] {
        Kind::EXCLUSIVE
    }

    async fn entries(&self) -> Vec<String> {
        listed_keys(&self.observer).await
    }
}

impl Closable for Zookeeper {
    fn ports(&self) -> Vec<u16> {
        vec![self.front.address().port()]
    }

    fn close(&self, _: &[Connection]) {
        self.front.cut();
    }
}
