//! The sweep on each store that takes a password or a key.

use testkit::damage::PASSWORD;
use testkit::{
    Cluster, Etcd, MariadbServer, PostgresServer, RedisServer, SentinelOptions, SentinelSetup,
    ZookeeperServer, free_port, mysql_query, patient, postgres_query, ran_in_own_process,
    server_folder,
};

use crate::sweep::{Identity, Sweep};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis() {
    if ran_in_own_process() {
        return;
    }
    let (identity, tls_port, folder) = (Identity::new(), free_port(), server_folder());
    let [certificate, key, _] = identity.files();
    let socket = format!("{}/redis.sock", folder.path().display());
    let server = RedisServer::with_arguments(
        &[
            ["--requirepass", PASSWORD],
            ["--unixsocket", &socket],
            ["--tls-port", &tls_port.to_string()],
            ["--tls-cert-file", &certificate],
            ["--tls-key-file", &key],
            ["--tls-auth-clients", "no"],
        ]
        .concat(),
    );
    let (mut sweep, host) = (Sweep::begin(), server.address().to_string());

    sweep.urls(&format!("redis://:{PASSWORD}@{host}/0"), &host).await;
    sweep.urls(&format!("redis://{host}/0?user=default&password={PASSWORD}"), &host).await;
    sweep.urls(&format!("unix://:{PASSWORD}@{socket}"), &socket).await;
    sweep.urls(&format!("unix://{socket}?db=1&pass={PASSWORD}"), &socket).await;
    // No such socket exists, but the path is within the test's own folder.
    let misplaced = format!("{}/:{PASSWORD}@/redis.sock", folder.path().display());
    sweep.url(&format!("unix://{misplaced}"), &misplaced).await;
    sweep.keys(&format!("rediss://:{PASSWORD}@127.0.0.1:{tls_port}"), &identity).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redisson() {
    if ran_in_own_process() {
        return;
    }
    let server = RedisServer::with_arguments(&["--requirepass", PASSWORD]);
    let (mut sweep, host) = (Sweep::begin(), server.address().to_string());

    sweep.urls(&format!("redisson+redis://default:{PASSWORD}@{host}/0"), &host).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum() {
    if ran_in_own_process() {
        return;
    }
    let servers = [(); 3].map(|()| RedisServer::with_arguments(&["--requirepass", PASSWORD]));
    let hosts = servers.each_ref().map(|server| server.address().to_string()).join(",");
    let mut sweep = Sweep::begin();

    sweep.urls(&format!("redlock://default:{PASSWORD}@{hosts}/0"), &hosts).await;
    sweep.urls(&format!("redlock://{hosts}/0?password={PASSWORD}"), &hosts).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinel() {
    if ran_in_own_process() {
        return;
    }
    let setup = SentinelSetup::with(SentinelOptions {
        passwords: Some((PASSWORD.to_owned(), PASSWORD.to_owned())),
        // So that a busy machine starts no failover.
        down_after: std::time::Duration::from_mins(1),
        ..SentinelOptions::default()
    });
    let mut sweep = Sweep::begin();

    sweep.urls(&setup.url(), &setup.hosts()).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start();
    for server in cluster.primaries() {
        let password = format!(">{PASSWORD}");
        server.run::<()>(&["ACL", "SETUSER", "app", "on", &password, "~*", "&*", "+@all"]);
    }
    let hosts = format!("{},{}", cluster.address(0), cluster.address(1));
    let mut sweep = Sweep::begin();

    sweep.urls(&format!("redis-cluster://app:{PASSWORD}@{hosts}"), &hosts).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn postgres() {
    if ran_in_own_process() {
        return;
    }
    let (identity, port) = (Identity::new(), free_port());
    // The server repeats the name of a user that it trusts and does not know.
    let rules = "local all all trust\nhost all app all password\nhost all all all trust\n";
    let server = PostgresServer::start_with(
        &[
            "listen_addresses=127.0.0.1",
            &format!("port={port}"),
            "ssl=on",
            "ssl_cert_file=../cert",
            "ssl_key_file=../key",
            "hba_file=hba.conf",
        ],
        &[("cert", &identity.certificate), ("key", &identity.key), ("hba.conf", rules)],
    );
    let admin = server.url_at(port, "postgres");
    patient(&admin).build().unwrap().migrate().await.unwrap();
    postgres_query(&admin, &format!("CREATE ROLE app LOGIN SUPERUSER PASSWORD '{PASSWORD}'"));
    let (mut sweep, host) = (Sweep::begin(), format!("127.0.0.1:{port}"));
    let url = format!("postgres://app:{PASSWORD}@{host}/postgres");

    sweep.urls(&url, &host).await;
    sweep.urls(&format!("postgres://{host}/postgres?user=app&password={PASSWORD}"), &host).await;
    for user in users_with_password() {
        sweep.url(&format!("postgres://{user}@{host}"), &host).await;
    }
    sweep.keys(&format!("{url}?sslmode=require"), &identity).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn mysql() {
    if ran_in_own_process() {
        return;
    }
    let (identity, port) = (Identity::new(), free_port());
    let [certificate, key, _] = identity.files();
    let tls = ["--ssl-ca", &certificate, "--ssl-cert", &certificate, "--ssl-key", &key];
    let server = MariadbServer::start_with(Some(port), &tls);
    mysql_query(
        &server.url("mysql"),
        &format!(
            "CREATE DATABASE shop; CREATE USER app@localhost IDENTIFIED BY '{PASSWORD}'; \
             GRANT ALL ON shop.* TO app@localhost"
        ),
    );
    patient(server.url("shop")).build().unwrap().migrate().await.unwrap();
    let (mut sweep, host) = (Sweep::begin(), format!("127.0.0.1:{port}"));
    let url = format!("mysql://app:{PASSWORD}@{host}/shop");

    sweep.urls(&url, &host).await;
    sweep.urls(&format!("mysql://{host}/shop?user=app&password={PASSWORD}"), &host).await;
    for user in users_with_password() {
        sweep.url(&format!("mysql://{user}@{host}/shop"), &host).await;
    }
    sweep.keys(&format!("{url}?ssl-mode=REQUIRED"), &identity).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn etcd() {
    if ran_in_own_process() {
        return;
    }
    let identity = Identity::new();
    let [certificate, key, _] = identity.files();
    // The low cost makes password hashing fast.
    let arguments = ["--cert-file", &certificate, "--key-file", &key, "--bcrypt-cost", "4"];
    let (etcd, tls_port) = Etcd::with_tls(&arguments).await;
    for (path, body) in [
        ("role/add", r#"{"name":"root"}"#),
        ("user/add", &format!(r#"{{"name":"root","password":"{PASSWORD}"}}"#)),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        etcd.request(&format!("auth/{path}"), body).await;
    }
    let (mut sweep, host) = (Sweep::begin(), etcd.address(0).to_string());

    sweep.urls(&format!("etcd://root:{PASSWORD}@{host}/locks?connect_timeout=20"), &host).await;
    sweep.keys(&format!("etcds://root:{PASSWORD}@127.0.0.1:{tls_port}"), &identity).await;

    sweep.assert_no_leak();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
async fn zookeeper() {
    if ran_in_own_process() {
        return;
    }
    let (identity, tls_port) = (Identity::new(), free_port());
    let [certificate, _, both] = identity.files();
    let settings = format!(
        "secureClientPort={tls_port}\nsecureClientPortAddress=127.0.0.1\nssl.clientAuth=none\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.keyStore.location={both}\nssl.trustStore.location={certificate}\n"
    );
    let server = ZookeeperServer::start_with(&settings, &[]);
    let (mut sweep, host) = (Sweep::begin(), server.address());

    sweep.urls(&format!("zookeeper://app:{PASSWORD}@{host}/locks?session=60s"), &host).await;
    let encrypted = format!("zookeepers://app:{PASSWORD}@127.0.0.1:{tls_port}/locks?session=60s");
    sweep.keys(&encrypted, &identity).await;

    sweep.assert_no_leak();
}

/// Logins in which a server takes the password for the user. It cuts off the long ones.
fn users_with_password() -> [String; 5] {
    let long = PASSWORD.repeat(20);
    [
        PASSWORD.to_owned(),
        format!("{PASSWORD}:"),
        format!("app%3A{PASSWORD}:other"),
        format!("app%3A{long}"),
        long,
    ]
}
