//! The stores that have a lease, and what their administrator can do to one account.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use testkit::{
    Cluster, Etcd, MariadbServer, Plan, PostgresServer, Proxy, RedisServer, free_port, mysql_query,
    patient, postgres_query,
};

use super::Cause;
use super::instance::KEYS;

pub(super) const PASSWORD: &str = "open-sesame";

/// The accounts share a database. On the other stores, each account has its own servers.
pub(super) enum Servers {
    Cluster,
    Etcd,
    Mysql(Arc<MariadbServer>, SocketAddr),
    Postgres(Arc<PostgresServer>, SocketAddr),
    Quorum,
    Redis,
    Redisson,
}

/// A user with a namespace of the same name, and proxies in front of its servers.
pub(super) struct Account {
    pub(super) name: String,
    scheme: &'static str,
    behind: Behind,
    fronts: Vec<Proxy>,
}

enum Behind {
    Cluster(Cluster),
    /// Also says whether users must authenticate, which the kit's own requests do not.
    Etcd(Etcd, bool),
    Mysql(Arc<MariadbServer>),
    /// With the administrator's URL.
    Postgres {
        admin: String,
        _server: Arc<PostgresServer>,
    },
    Redis(Vec<RedisServer>),
}

impl Servers {
    pub(super) async fn mysql() -> Self {
        let port = free_port();
        let server = MariadbServer::start_on(Some(port));
        mysql_query(&server.url("mysql"), "CREATE DATABASE locks");
        patient(server.url("locks")).build().unwrap().migrate().await.unwrap();
        Self::Mysql(Arc::new(server), (Ipv4Addr::LOCALHOST, port).into())
    }

    pub(super) async fn postgres() -> Self {
        let port = free_port();
        let settings = ["listen_addresses=127.0.0.1", &format!("port={port}"), "hba_file=hba.conf"];
        let rules = "local all all trust\nhost all all 127.0.0.1/32 password";
        let server = PostgresServer::start_with(&settings, &[("hba.conf", rules)]);
        patient(server.url_at(port, "postgres")).build().unwrap().migrate().await.unwrap();
        Self::Postgres(Arc::new(server), (Ipv4Addr::LOCALHOST, port).into())
    }

    /// `None` if the store cannot have this cause.
    pub(super) async fn account_for(&self, cause: Cause) -> Option<Account> {
        Some(match (self, cause) {
            // Even a full etcd renews leases.
            (Self::Etcd, Cause::NoWrites) => return None,
            // This affects the whole server.
            (Self::Mysql(..), Cause::NoWrites) => Self::mysql().await.account(cause).await,
            (Self::Postgres(..), Cause::NoWrites) => Self::postgres().await.account(cause).await,
            _ => self.account(cause).await,
        })
    }

    async fn account(&self, cause: Cause) -> Account {
        let name = format!("app{:02}", cause as u8);
        let redis = |count| {
            let servers: Vec<_> = (0..count).map(|_| RedisServer::durable()).collect();
            let addresses: Vec<_> = servers.iter().map(RedisServer::address).collect();
            (Behind::Redis(servers), addresses)
        };
        let (scheme, (behind, addresses)) = match self {
            Self::Cluster => {
                let cluster = Cluster::planned(Plan { proxies: true, replicas: false });
                ("redis-cluster", (Behind::Cluster(cluster), Vec::new()))
            }
            Self::Etcd => {
                let etcd = Etcd::start(&["--bcrypt-cost", "4"]).await;
                let has_users = matches!(cause, Cause::PasswordChanged | Cause::PermissionRevoked);
                let address = etcd.address(0);
                ("etcd", (Behind::Etcd(etcd, has_users), vec![address]))
            }
            Self::Mysql(server, address) => {
                ("mysql", (Behind::Mysql(Arc::clone(server)), vec![*address]))
            }
            Self::Postgres(server, address) => {
                let admin = server.url_at(address.port(), "postgres");
                (
                    "postgres",
                    (Behind::Postgres { admin, _server: Arc::clone(server) }, vec![*address]),
                )
            }
            Self::Quorum => ("redlock", redis(3)),
            Self::Redis => ("redis", redis(1)),
            Self::Redisson => ("redisson+redis", redis(1)),
        };
        let fronts = addresses.into_iter().map(Proxy::blind).collect();
        let account = Account { name, scheme, behind, fronts };
        account.create().await;
        account
    }
}

impl Account {
    pub(super) fn url(&self) -> String {
        let hosts: Vec<_> = self.fronts().iter().map(|front| front.address().to_string()).collect();
        let login = format!("{}:{PASSWORD}@", self.name);
        let (login, path) = match self.behind {
            Behind::Etcd(_, false) => ("", ""),
            Behind::Mysql(_) => (&*login, "/locks"),
            Behind::Postgres { .. } => (&*login, "/postgres"),
            _ => (&*login, ""),
        };
        format!("{}://{login}{}{path}", self.scheme, hosts.join(","))
    }

    pub(super) fn fronts(&self) -> Vec<&Proxy> {
        match &self.behind {
            Behind::Cluster(cluster) => (0..3).map(|node| cluster.proxy(node)).collect(),
            _ => self.fronts.iter().collect(),
        }
    }

    async fn create(&self) {
        let name = &self.name;
        self.on_redis(&[
            "ACL",
            "SETUSER",
            name,
            "on",
            &format!(">{PASSWORD}"),
            "~*",
            "&*",
            "+@all",
        ]);
        self.on_mysql(&format!("CREATE USER {name} IDENTIFIED BY '{PASSWORD}'"));
        self.on_mysql(&format!("GRANT {CHANGES} ON distlock_locks TO {name}"));
        self.on_mysql(&format!("GRANT {CHANGES} ON distlock_tokens TO {name}"));
        self.on_postgres(&format!("CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'"));
        self.on_postgres(&format!("GRANT USAGE ON SCHEMA distlock TO {name}"));
        if let Behind::Etcd(etcd, true) = &self.behind {
            etcd.request("auth/role/add", r#"{"name":"root"}"#).await;
            for user in ["root", name] {
                let login = format!(r#"{{"name":"{user}","password":"{PASSWORD}"}}"#);
                etcd.request("auth/user/add", &login).await;
                etcd.request("auth/user/grant", &format!(r#"{{"user":"{user}","role":"root"}}"#))
                    .await;
            }
            etcd.request("auth/enable", "{}").await;
        }
    }

    pub(super) async fn change_password(&self) {
        let name = &self.name;
        self.on_redis(&["ACL", "SETUSER", name, "resetpass", ">new"]);
        self.on_mysql(&format!("ALTER USER {name} IDENTIFIED BY 'new'"));
        self.on_postgres(&format!("ALTER ROLE {name} PASSWORD 'new'"));
        self.on_etcd("auth/user/changepw", &format!(r#"{{"name":"{name}","password":"new"}}"#))
            .await;
    }

    pub(super) async fn revoke_permission(&self) {
        let name = &self.name;
        self.on_redis(&["ACL", "SETUSER", name, "-@scripting"]);
        self.on_mysql(&format!("REVOKE UPDATE ON distlock_locks FROM {name}"));
        self.on_postgres(&format!("REVOKE USAGE ON SCHEMA distlock FROM {name}"));
        self.on_etcd("auth/user/revoke", &format!(r#"{{"name":"{name}","role":"root"}}"#)).await;
    }

    pub(super) fn refuse_writes(&self) {
        self.on_redis(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        self.on_mysql("SET GLOBAL read_only = 1");
        self.on_postgres("ALTER SYSTEM SET default_transaction_read_only = on");
        self.on_postgres("SELECT pg_reload_conf()");
    }

    pub(super) async fn delete_locks(&self) {
        for key in self.keys() {
            self.on_redis_key("redis.call('DEL', KEYS[1])", &key);
            self.on_mysql(&format!("DELETE FROM distlock_locks WHERE name = '{key}'"));
            self.on_postgres(&format!("DELETE FROM distlock.locks WHERE key = '{key}'"));
            if let Behind::Etcd(etcd, _) = &self.behind {
                etcd.delete(&etcd.entries(&key).await[0].name).await;
            }
        }
    }

    pub(super) async fn give_locks_to_another_owner(&self) {
        let script = match self.scheme {
            "redisson+redis" => {
                "redis.call('DEL', KEYS[1]) redis.call('HSET', KEYS[1], 'other', 1)"
            }
            _ => "redis.call('SET', KEYS[1], 'other')",
        };
        for key in self.keys() {
            self.on_redis_key(&format!("{script} redis.call('EXPIRE', KEYS[1], 600)"), &key);
            self.on_mysql(&format!("UPDATE distlock_locks SET owner = 'other', expires = expires + INTERVAL 10 MINUTE WHERE name = '{key}'"));
            self.on_postgres(&format!("UPDATE distlock.locks SET owner = 'other', expires = expires + '10 min' WHERE key = '{key}'"));
            if let Behind::Etcd(etcd, _) = &self.behind {
                etcd.put(&etcd.entries(&key).await[0].name, "other", 600).await;
            }
        }
    }

    /// Last key first, because the child releases that lock once it has lost the others.
    fn keys(&self) -> impl Iterator<Item = String> {
        KEYS.iter().rev().map(|key| format!("{}:{key}", self.name))
    }

    // Each of these does nothing on another store.

    fn on_redis(&self, words: &[&str]) {
        let servers = match &self.behind {
            Behind::Cluster(cluster) => cluster.primaries(),
            Behind::Redis(servers) => servers,
            _ => &[],
        };
        servers.iter().for_each(|server| server.run(words));
    }

    fn on_redis_key(&self, script: &str, key: &str) {
        match &self.behind {
            Behind::Cluster(cluster) => cluster.run(&["EVAL", script, "1", key]),
            _ => self.on_redis(&["EVAL", script, "1", key]),
        }
    }

    fn on_mysql(&self, statement: &str) {
        if let Behind::Mysql(server) = &self.behind {
            mysql_query(&server.url("locks"), statement);
        }
    }

    fn on_postgres(&self, statement: &str) {
        if let Behind::Postgres { admin, .. } = &self.behind {
            postgres_query(admin, statement);
        }
    }

    async fn on_etcd(&self, path: &str, body: &str) {
        if let Behind::Etcd(etcd, _) = &self.behind {
            etcd.request_as("root", PASSWORD, path, body).await;
        }
    }
}

const CHANGES: &str = "SELECT, INSERT, UPDATE, DELETE";
