//! The locks that are compared. Each call returns only after the store has confirmed its release.

use std::mem::ManuallyDrop;
use std::time::Duration;

use distlock::{LockClient, LockKey};
use redis::IntoConnectionInfo;
use rslock::LockManager;
use zookeeper_client::{Acls, CreateMode, LockOptions, LockPrefix};

pub(super) use self::custom::CREATE_RECORDS;
use self::custom::PostgresStore;
use self::etcd::LockService;
pub(super) use self::sql::CREATE_TABLE;
use self::sql::Pool;
use super::server::Server;

mod custom;
mod etcd;
mod sql;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Distlock,
    Rslock,
    PostgresRow,
    AdvisoryLock,
    CustomStore,
    MysqlRow,
    GetLock,
    EtcdService,
    ZookeeperClient,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Distlock => "distlock",
            Self::Rslock => "rslock",
            Self::PostgresRow | Self::MysqlRow => "polled row",
            Self::AdvisoryLock => "advisory lock",
            Self::CustomStore => "`LockStore`",
            Self::GetLock => "GET_LOCK",
            Self::EtcdService => "lock service",
            Self::ZookeeperClient => "zookeeper-client",
        }
    }
}

/// The connections of one instance of a service.
pub(super) enum Instance {
    Distlock(LockClient),
    Rslock(LockManager),
    Row(Pool),
    SessionLock(Pool),
    Etcd(LockService),
    Zookeeper(zookeeper_client::Client),
}

impl Instance {
    pub(super) async fn connect(kind: Kind, Server { url, proxies, .. }: &Server) -> Self {
        match kind {
            Kind::Distlock => {
                let builder = LockClient::builder().url(url).wait(Duration::from_mins(10));
                Self::Distlock(builder.connect().await.expect("the store runs"))
            }
            Kind::Rslock => {
                let nodes = proxies.iter().map(|proxy| {
                    let node = format!("redis://{proxy}").into_connection_info().expect("a URL");
                    let as_distlock = node.tcp_settings().clone().set_nodelay(true);
                    node.set_tcp_settings(as_distlock)
                });
                Self::Rslock(LockManager::new(nodes.collect()))
            }
            Kind::PostgresRow => Self::Row(Pool::postgres(url).await),
            Kind::AdvisoryLock => Self::SessionLock(Pool::postgres(url).await),
            Kind::CustomStore => {
                let url = url.clone();
                let builder = LockClient::builder().wait(Duration::from_mins(10));
                let builder = builder.store(async move || PostgresStore::open(&url).await);
                Self::Distlock(builder.connect().await.expect("the store runs"))
            }
            Kind::MysqlRow => Self::Row(Pool::mysql(url).await),
            Kind::GetLock => Self::SessionLock(Pool::mysql(url).await),
            Kind::EtcdService => Self::Etcd(LockService::connect(proxies[0]).await),
            Kind::ZookeeperClient => {
                let client = zookeeper_client::Client::connect(&proxies[0].to_string()).await;
                Self::Zookeeper(client.expect("the store runs"))
            }
        }
    }

    /// Waits for the lock, runs `section`, and releases the lock.
    pub(super) async fn locked<T>(&self, key: i64, section: impl Future<Output = T>) -> T {
        let name = format!("stock:{key}");
        match self {
            Self::Distlock(client) => {
                let guard = client.lock(LockKey::literal(name)).acquire().await;
                let guard = guard.expect("the store runs");
                let output = section.await;
                guard.release().await.expect("the store runs");
                output
            }
            Self::Rslock(manager) => {
                let lock = manager.acquire_no_guard(name.as_bytes(), Duration::from_secs(10)).await;
                let lock = lock.expect("the store runs");
                let output = section.await;
                manager.unlock(&lock).await;
                output
            }
            Self::Row(pool) => pool.with_row(key, section).await,
            Self::SessionLock(pool) => pool.with_session_lock(key, section).await,
            Self::Etcd(service) => service.locked(name, section).await,
            Self::Zookeeper(client) => {
                let (directory, acls) = (format!("/{name}"), Acls::anyone_all());
                let prefix = LockPrefix::new_curator(&directory, "lock-").expect("a valid path");
                let container = CreateMode::Container.with_acls(acls);
                let options = LockOptions::new(acls).with_ancestor_options(container);
                let lock = client.lock(prefix, b"", options.expect("valid options")).await;
                // Its drop would delete the node a second time, in the background.
                let lock = ManuallyDrop::new(lock.expect("the store runs"));
                let output = section.await;
                client.delete(lock.lock_path(), None).await.expect("the store runs");
                output
            }
        }
    }
}
