//! Passwords that change while a client runs, on each store that has accounts.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use distlock::LockClient;
use distlock::settings::{Credentials, LockClientBuilder};
use testkit::{
    Etcd, MariadbServer, PostgresServer, Proxy, RedisServer, eventually, free_port, mysql_query,
    patient, postgres_query,
};
use tokio::time::{sleep, timeout};

use crate::access::accounts::with_users;
use crate::common::{LONG, LockText, calls_wait, ms};

/// The user `app` of a server of its own, whose password is `first` at the start.
struct Account {
    server: Server,
    proxy: Proxy,
}

enum Server {
    Etcd(Etcd),
    Mysql(MariadbServer),
    /// With the URL of its administrator.
    Postgres(#[expect(dead_code, reason = "it stops when dropped")] PostgresServer, String),
    Redis(RedisServer),
}

impl Account {
    async fn in_etcd() -> Self {
        let etcd = with_users(&[]).await;
        Self::at(etcd.address(0), Server::Etcd(etcd)).await
    }

    async fn in_mysql() -> Self {
        let port = free_port();
        let server = MariadbServer::start_on(Some(port));
        let set_up =
            "CREATE DATABASE shop; CREATE USER app@localhost; GRANT ALL ON shop.* TO app@localhost";
        mysql_query(&server.url("mysql"), set_up);
        Self::at((Ipv4Addr::LOCALHOST, port).into(), Server::Mysql(server)).await
    }

    async fn in_postgres() -> Self {
        let port = free_port();
        let settings = ["listen_addresses=127.0.0.1", &format!("port={port}"), "hba_file=hba.conf"];
        let rules = "local all all trust\nhost all all 127.0.0.1/32 password";
        let server = PostgresServer::start_with(&settings, &[("hba.conf", rules)]);
        let url = server.url_at(port, "postgres");
        postgres_query(&url, "CREATE ROLE app LOGIN SUPERUSER");
        Self::at((Ipv4Addr::LOCALHOST, port).into(), Server::Postgres(server, url)).await
    }

    async fn in_redis() -> Self {
        let server = RedisServer::start();
        server.run::<()>(&["ACL", "SETUSER", "app", "on", "~*", "&*", "+@all"]);
        Self::at(server.address(), Server::Redis(server)).await
    }

    async fn at(address: SocketAddr, server: Server) -> Self {
        let account = Self { server, proxy: Proxy::blind(address) };
        account.set_password("first").await;
        account.client("app:first@").build().unwrap().migrate().await.unwrap();
        account
    }

    fn client(&self, login: &str) -> LockClientBuilder {
        let (scheme, path) = match self.server {
            Server::Etcd(_) => ("etcd", ""),
            Server::Mysql(_) => ("mysql", "shop"),
            Server::Postgres(..) => ("postgres", "postgres"),
            Server::Redis(_) => ("redis", ""),
        };
        patient(format!("{scheme}://{login}{}/{path}", self.proxy.address())).wait(LONG)
    }

    async fn set_password(&self, password: &str) {
        match &self.server {
            Server::Etcd(etcd) => {
                let user = format!(r#"{{"name":"app","password":"{password}"}}"#);
                etcd.request_as("root", "r", "auth/user/changepw", &user).await;
            }
            Server::Mysql(server) => {
                let change = format!("ALTER USER app@localhost IDENTIFIED BY '{password}'");
                mysql_query(&server.url("mysql"), &change);
            }
            Server::Postgres(_, url) => {
                postgres_query(url, &format!("ALTER ROLE app PASSWORD '{password}'"));
            }
            Server::Redis(server) => {
                server.run::<()>(&["ACL", "SETUSER", "app", "resetpass", &format!(">{password}")]);
            }
        }
    }

    /// Changes the password, and ends the connections that have authenticated with the former one.
    async fn rotate(&self, locks: &LockClient) {
        self.set_password("second").await;
        eventually("the client must authenticate again", LONG, async || {
            self.proxy.cut();
            let tried = locks.on("probe").try_acquire().await;
            tried.is_err_and(|error| error.to_string().contains("password"))
        })
        .await;
    }

    /// Adds a user who may take locks, with the password `first`.
    async fn add_user(&self, name: &str) {
        match &self.server {
            Server::Etcd(etcd) => {
                let user = format!(r#"{{"name":"{name}","password":"first"}}"#);
                etcd.request_as("root", "r", "auth/user/add", &user).await;
                let role = format!(r#"{{"user":"{name}","role":"locks"}}"#);
                etcd.request_as("root", "r", "auth/user/grant", &role).await;
            }
            Server::Mysql(server) => {
                let add = format!(
                    "CREATE USER {name}@localhost IDENTIFIED BY 'first'; \
                     GRANT ALL ON shop.distlock_locks TO {name}@localhost; \
                     GRANT ALL ON shop.distlock_tokens TO {name}@localhost"
                );
                mysql_query(&server.url("mysql"), &add);
            }
            Server::Postgres(_, url) => {
                postgres_query(url, &format!("CREATE ROLE {name} LOGIN PASSWORD 'first'"));
                postgres_query(url, &format!("GRANT USAGE ON SCHEMA distlock TO {name}"));
            }
            Server::Redis(server) => {
                server.run::<()>(&["ACL", "SETUSER", name, "on", ">first", "~*", "&*", "+@all"]);
            }
        }
    }

    async fn drop_user(&self, name: &str) {
        match &self.server {
            Server::Etcd(etcd) => {
                let user = format!(r#"{{"name":"{name}"}}"#);
                etcd.request_as("root", "r", "auth/user/delete", &user).await;
            }
            Server::Mysql(server) => {
                mysql_query(&server.url("mysql"), &format!("DROP USER {name}@localhost"));
            }
            Server::Postgres(_, url) => {
                postgres_query(url, &format!("DROP OWNED BY {name}; DROP ROLE {name}"));
            }
            Server::Redis(server) => server.run::<()>(&["ACL", "DELUSER", name]),
        }
    }

    async fn attempts(&self) -> u64 {
        let Server::Etcd(etcd) = &self.server else { return self.proxy.connections() as u64 };
        let labels =
            r#"grpc_method="Authenticate",grpc_service="etcdserverpb.Auth",grpc_type="unary""#;
        etcd.metric(&format!("grpc_server_started_total{{{labels}}}")).await as u64
    }
}

async fn closure_is_asked_until_it_has_the_new_token(account: &Account) {
    let token = Arc::new(Mutex::new("first"));
    let given = Arc::clone(&token);
    // On Redis, a password alone is for the user `default`.
    let names_user = matches!(account.server, Server::Redis(_));
    let builder = account.client(if names_user { "" } else { "app@" }).credentials(move || {
        let token = *given.lock().unwrap();
        let login =
            if names_user { Credentials::new("app", token) } else { Credentials::password(token) };
        async move { Ok(login) }
    });
    let locks = builder.connect().await.unwrap();
    let guard = locks.on("token").lease(LONG).acquire().await.unwrap();

    account.rotate(&locks).await;

    let waiting = tokio::spawn(locks.on("other").acquire());
    let error = locks.on("single").try_acquire().await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("`credentials`") && !text.contains("in the URL"), "{text}");
    assert!(error.is_retryable() && !text.contains("first"), "{text}");
    calls_wait(&locks, "other", 1).await;
    assert!(!waiting.is_finished());
    *token.lock().unwrap() = "second";
    waiting.await.unwrap().unwrap().release().await.unwrap();
    guard.extend(LONG).await.unwrap();
    guard.release().await.unwrap();
}

async fn refused_password_is_tried_once_a_second_until_it_is_right(account: &Account) {
    let locks = account.client("app:first@").connect().await.unwrap();
    let guard = locks.on("password").lease(LONG).acquire().await.unwrap();
    account.rotate(&locks).await;

    let (start, before) = (Instant::now(), account.attempts().await);
    for _ in 0..50 {
        let error = locks.on("other").acquire().await.unwrap_err();
        assert!(!error.is_retryable() && error.to_string().contains("password"), "{error}");
        sleep(ms(30)).await;
    }
    let attempts = account.attempts().await - before;
    // The driver and the caller may each have been under way at the first refusal.
    assert!(attempts <= start.elapsed().as_secs() + 3, "{attempts} in {:?}", start.elapsed());
    let error = locks.check().await.unwrap_err();
    assert!(error.to_string().contains("password"), "{error}");

    account.set_password("first").await;
    eventually("it is let in", LONG, async || locks.check().await.is_ok()).await;
    guard.extend(LONG).await.unwrap();
    guard.release().await.unwrap();
}

/// As Vault rotates credentials. A database leaves the sessions of the dropped user open.
async fn dropped_user_is_replaced_by_the_closures_new_one(account: &Account) {
    account.add_user("earlier").await;
    account.add_user("later").await;
    let user = Arc::new(Mutex::new("earlier"));
    let given = Arc::clone(&user);
    let builder = account.client("").credentials(move || {
        let user = *given.lock().unwrap();
        async move { Ok(Credentials::new(user, "first")) }
    });
    let locks = builder.connect().await.unwrap();
    let guard = locks.on("held").lease(LONG).acquire().await.unwrap();

    *user.lock().unwrap() = "later";
    account.drop_user("earlier").await;

    locks.on("free").run(|_| async {}).await.unwrap();
    guard.extend(LONG).await.unwrap();
    guard.release().await.unwrap();
}

/// Such a session fails with another error than one that has lost its privilege.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn dropped_user_is_replaced_where_postgres_lets_everybody_take_locks() {
    let account = Account::in_postgres().await;
    let Server::Postgres(_, url) = &account.server else { unreachable!() };
    postgres_query(url, "GRANT USAGE ON SCHEMA distlock TO PUBLIC");

    dropped_user_is_replaced_by_the_closures_new_one(&account).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn closures_user_without_the_privilege_in_postgres_is_refused_and_seldom_reconnects() {
    let account = Account::in_postgres().await;
    let Server::Postgres(_, url) = &account.server else { unreachable!() };
    postgres_query(url, "CREATE ROLE guest LOGIN PASSWORD 'first'");
    let (start, before) = (Instant::now(), account.attempts().await);
    let guest = || async { Ok(Credentials::new("guest", "first")) };
    let locks = account.client("").credentials(guest).connect().await.unwrap();

    for _ in 0..50 {
        let error = locks.on("k").acquire().await.unwrap_err();
        assert!(!error.is_retryable() && error.to_string().contains("GRANT USAGE"), "{error}");
    }

    // The caller and the driver connect, replace that connection, and then do so once a second.
    let attempts = account.attempts().await - before;
    assert!(attempts <= 2 * (2 + start.elapsed().as_secs()), "{attempts} in {:?}", start.elapsed());
}

async fn password_changes(account: Account) {
    dropped_user_is_replaced_by_the_closures_new_one(&account).await;
    refused_password_is_tried_once_a_second_until_it_is_right(&account).await;
    closure_is_asked_until_it_has_the_new_token(&account).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn password_changes_in_etcd() {
    password_changes(Account::in_etcd().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn password_changes_in_mysql() {
    password_changes(Account::in_mysql().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn password_changes_in_postgres() {
    password_changes(Account::in_postgres().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_changes_in_redis() {
    password_changes(Account::in_redis().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_is_renewed_after_a_password_was_wrong_for_a_while() {
    let account = Account::in_redis().await;
    let locks = account.client("app:first@").connect().await.unwrap();
    let (lease, start) = (ms(10_000), Instant::now());
    let guard = locks.on("k").lease(lease).acquire().await.unwrap();

    account.rotate(&locks).await;
    sleep(ms(2_000)).await;
    account.set_password("first").await;

    let past_the_lease = (lease + ms(500)).saturating_sub(start.elapsed());
    assert!(timeout(past_the_lease, guard.lost()).await.is_err(), "lost");
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closure_that_is_slower_than_the_connect_timeout_is_used_or_named() {
    let account = Account::in_redis().await;
    let client = |takes: Duration| {
        let builder = account.client("").connect_timeout(ms(500)).credentials(move || async move {
            sleep(takes).await;
            Ok(Credentials::new("app", "first"))
        });
        builder.wait(LONG / 3).build().unwrap()
    };

    // Longer than one attempt waits for it, so a later attempt must get the result.
    client(ms(1_500)).on("k").run(|_| async {}).await.unwrap();

    let error = client(LONG).on("k").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("`credentials` closure"), "{error}");
}

/// The second connection is opened long after the first has authenticated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connection_is_replaced_with_the_token_of_the_moment() {
    let account = Account::in_redis().await;
    let token = Arc::new(Mutex::new("first"));
    let given = Arc::clone(&token);
    let builder = account.client("").response_timeout(ms(3_000)).credentials(move || {
        let token = *given.lock().unwrap();
        async move { Ok(Credentials::new("app", token)) }
    });
    let locks = builder.connect().await.unwrap();
    locks.on("k").run(|_| async {}).await.unwrap();
    account.set_password("second").await;
    *token.lock().unwrap() = "second";
    account.proxy.blackhole();
    account.proxy.heal();

    let tried = locks.on("k").try_acquire().await;

    assert!(tried.unwrap().is_some());
}
