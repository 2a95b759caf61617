//! Each part of a URL is used, or the user is told.

use distlock::LockClient;
use testkit::{Cluster, RedisServer, patient};

use super::{assert_locks_at, fault_in, refusal_of, sentinel_of, serve_all_slots, while_held};
use crate::common::LONG;
use crate::logged;

fn is_in_database(server: &RedisServer, database: u8, key: &str) -> bool {
    let mut client = redis::Client::open(format!("{}{database}", server.url())).unwrap();
    redis::cmd("EXISTS").arg(key).query(&mut client).unwrap()
}

#[test]
fn database_among_the_parameters_must_be_the_one_in_use() {
    for (url, told) in [
        ("redis://h?db=2", "write /2 after the host, or /0 to share locks"),
        ("redis://h/1?database=2", "write /2 after the host, or /1 to share locks"),
        ("rediss://h?DB=2", "write /2"),
        ("redis://h?dbindex=2", "write /2"),
        ("redis://h?db_index=2", "write /2"),
        ("redis://h?defaultDatabase=2", "write /2"),
        ("unix:///run/redis.sock?virtual_host=2", "db=2"),
        ("redisson+redis://h?db=2", "write /2"),
        ("redlock://a,b,c?db=2", "write /2"),
        ("redis-cluster://a,b?db=2", "write /2"),
        ("redis-sentinel://a,b/orders?db=2", "write /2"),
        ("unix:///run/redis.sock?database=2", "db=2"),
    ] {
        let text = fault_in(url);
        assert!(text.contains(told), "{url}: {text}");
    }
    for url in [
        "redis://h?db=0",
        "redis://h/2?dbindex=2",
        "redis://h/2?db=2",
        "redlock://a,b,c/2?db=2",
        "redis://h/0?virtual_host=/",
        "redis://h/2?virtual_host=/2",
    ] {
        assert!(LockClient::builder().url(url).build().unwrap().__ignored_parameters().is_empty());
    }
}

#[test]
fn parameters_without_a_meaning_here_are_named() {
    for start in [
        "redis://h",
        "unix:///run/redis.sock",
        "redisson+redis://h",
        "redlock://a,b,c",
        "redis-cluster://a,b",
        "redis-sentinel://a,b/orders",
    ] {
        let url = format!("{start}?wait=1s&connect_timeout=5s&protocol=3&ssl=false&family=6");
        let locks = LockClient::builder().url(&url).build().unwrap();
        assert_eq!(locks.__ignored_parameters(), ["family", "wait"], "{url}");
    }
}

#[test]
fn what_cannot_be_meant_is_refused_with_the_remedy() {
    for (url, told) in [
        ("redis://a,b", "redis-cluster://"),
        ("redis://h:6380,password=sesame,ssl=True,abortConnect=False", "rediss://:password@"),
        ("redis://h?ssl=perhaps", "ssl is neither true nor false"),
        ("redis://h?atomic_scripts=yes", "atomic_scripts is neither true nor false"),
        ("redis://h?early_confirm=1", "early_confirm is neither true nor false"),
        ("redis://h?ssl_cert_reqs=required", "rediss://"),
        ("unix:///run/redis.sock?ssl=true", "no TLS"),
        ("redis://app:sesame@h?username=other", "two users"),
        ("redis-sentinel://h/orders?sentinel_pasword=sesame", "sentinel_password"),
        ("redis-sentinel://:Ab12?sesame@h/orders", "percent-encoded"),
        ("redis-cluster://app:7000?sesame@h", "percent-encoded"),
        ("rediss://h?tls_root_cert=/no/such/file", "tls_root_cert"),
        ("rediss://h?tls_client_cert=/etc/passwd", "tls_client_key"),
    ] {
        let text = fault_in(url);
        assert!(text.contains(told) && !text.contains("sesame"), "{url}: {text}");
    }
}

#[test]
fn tls_parameter_under_any_name_is_refused_without_a_tls_scheme() {
    for start in [
        "redis://:sesame@h",
        "redisson+redis://h",
        "redlock://a,b,c",
        "redis-cluster://a,b",
        "redis-sentinel://a,b/orders",
    ] {
        for (name, value) in [
            ("scheme", "tls"),
            ("scheme", "rediss"),
            ("secure", "true"),
            ("Secure", "1"),
            ("disableTLS", "false"),
            ("no_ssl", "0"),
            ("requireSSL", "true"),
            ("enableTLS", "true"),
            ("useTls", "true"),
            ("startTLS", "true"),
            ("disableTlsVerification", "true"),
        ] {
            let text = fault_in(&format!("{start}?{name}={value}"));
            assert!(text.contains(name) && text.contains("write rediss://"), "{text}");
            assert!(!text.contains("sesame"), "{text}");
        }
    }
    for url in [
        "rediss://h?requireSSL=true",
        "redis://h?enableTLS=true&ssl=true",
        "redis://h?enableTLS=true&ssl=false",
        "redis://h?requireSSL=false",
        "redis://h?disableTLS=true",
        "redis://h?no_ssl=1",
        "redis://h?disableTlsVerification=false",
        "redis://h?scheme=tcp",
        "redis://h?secure=false",
        "redis://h?secure=true&ssl=false",
        "rediss://h?scheme=tls&secure=true&disableTLS=false",
        "unix:///run/redis.sock?secure=true&disableTLS=false",
        "redis-sentinel://h/orders?sentinel_tls=yes",
    ] {
        LockClient::builder().url(url).build().expect(url);
    }
}

/// The rest of the password makes a valid URL, of a server that is not there.
#[tokio::test]
async fn address_that_may_be_a_piece_of_a_password_is_not_shown() {
    let port = testkit::free_port();
    for scheme in ["redis", "redisson+redis"] {
        let url = format!("{scheme}://app:p@127.0.0.1:{port}?x@h");
        let locks = patient(&url).build().unwrap();
        let error = locks.holder(crate::common::literal("k")).await.unwrap_err();
        let shown = format!("{error} {error:?} {locks:?}");
        assert!(!shown.contains(&port.to_string()) && shown.contains("percent-encode"), "{shown}");
    }
}

#[tokio::test]
async fn valkey_is_another_name_for_redis() {
    let folder = testkit::server_folder();
    let socket = folder.path().join("socket").display().to_string();
    let server = RedisServer::with_arguments(&["--unixsocket", &socket]);
    let address = server.address();
    for url in [
        format!("valkey://{address}"),
        format!("redisson+valkey://{address}"),
        format!("valkey+unix://{socket}"),
        format!(" REDIS://{address}/0\r\n"),
        format!("Redisson+Redis://{address}"),
    ] {
        assert_locks_at(&url, &server).await;
    }
    for url in ["valkeys://h", "valkey-cluster://a,b", "valkeys-sentinel://a,b/orders"] {
        LockClient::builder().url(url).build().unwrap();
    }
}

#[tokio::test]
async fn user_is_read_from_any_position_in_the_url() {
    let folder = testkit::server_folder();
    let socket = folder.path().join("socket").display().to_string();
    let server = RedisServer::with_arguments(&["--unixsocket", &socket]);
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">se+same", "~*", "&*", "+@all"]);
    server.run::<()>(&["ACL", "SETUSER", "open", "on", "nopass", "~*", "&*", "+@all"]);
    let address = server.address();
    for (url, user) in [
        (format!("redis://open@{address}"), "open"),
        (format!("redis://{address}?username=app&password=se+same"), "app"),
        (format!("redis://:se+same@{address}?user=app"), "app"),
        (format!("redis://app@{address}?password=se%2Bsame"), "app"),
        (format!("unix://{socket}?user=open"), "open"),
        (format!("unix://{socket}?user=app&pass=se%2Bsame"), "app"),
        (format!("unix://app:se+same@{socket}"), "app"),
    ] {
        server.run::<()>(&["CLIENT", "KILL", "USER", user]);
        let clients: String = while_held(patient(&url), |_| server.run(&["CLIENT", "LIST"])).await;
        assert!(clients.contains(&format!("user={user} ")), "{url}: {clients}");
    }

    let text = refusal_of(&format!("redis://sesame@{address}")).await;
    assert!(text.contains("redis://:password@host") && !text.contains("sesame"), "{text}");
}

#[test]
fn node_of_a_quorum_is_recognised_in_any_case() {
    for (node, told) in [
        (" REDLOCK://a,b,c", "a quorum itself"),
        ("Postgres://h/shop", "PostgreSQL"),
        ("REDISSON+redis://c", "is for one Redis server"),
        ("REDIS://a\n", "listed twice"),
    ] {
        let error = LockClient::builder().quorum(["redis://a", "redis://b", node]).build();
        let error = error.expect_err(node);
        assert!(error.to_string().contains(told), "{node}: {error}");
    }
}

#[tokio::test]
async fn master_of_sentinels_has_the_user_and_database_of_the_url() {
    let master = RedisServer::start();
    master.run::<()>(&["ACL", "SETUSER", "open", "on", "nopass", "~*", "&*", "+@all"]);
    let sentinel = sentinel_of(&master, "");
    let url = format!("valkey-sentinel://open@{}/orders/2?db=2", sentinel.address());

    let look = |key: &str| (is_in_database(&master, 2, key), master.run(&["CLIENT", "LIST"]));
    let (is_there, clients): (_, String) = while_held(patient(url), look).await;

    assert!(is_there && clients.contains("user=open "), "{clients}");
}

/// Valkey 9 has other databases than 0 in a cluster.
#[tokio::test]
async fn database_of_a_cluster_is_used_or_refused_as_the_server_says() {
    let setting: Vec<String> = RedisServer::shared().run(&["CONFIG", "GET", "cluster-databases"]);
    let more: &[_] = if setting.is_empty() { &[] } else { &["--cluster-databases", "4"] };
    let node = RedisServer::with_arguments(&[&["--cluster-enabled", "yes"], more].concat());
    serve_all_slots(&node).await;
    let url = |database: u8| format!("redis-cluster://{}/{database}", node.address());

    let (has, lacks) = if setting.is_empty() { (0, 2) } else { (2, 4) };

    assert!(while_held(patient(url(has)), |key| is_in_database(&node, has, key)).await);
    let text = refusal_of(&url(lacks)).await;
    assert!(text.contains(&format!("has no database {lacks}")), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_of_a_cluster_named_as_a_single_server_is_reported_unless_it_has_all_slots() {
    if testkit::ran_in_own_process() {
        return;
    }
    logged::listen();
    let errors =
        || logged::about("redis-cluster://").iter().filter(|it| it.starts_with("ERROR")).count();
    let only = RedisServer::with_arguments(&["--cluster-enabled", "yes"]);
    serve_all_slots(&only).await;
    let cluster = Cluster::start();

    patient(only.url()).wait(LONG).connect().await.unwrap().check().await.unwrap();
    assert_eq!(errors(), 0);

    // One of the three serves the key with which a check begins.
    for node in cluster.primaries() {
        for url in [node.url(), format!("redisson+{}", node.url())] {
            let before = errors();
            let locks = patient(&url).wait(LONG).connect().await.unwrap();
            assert_eq!(errors(), before + 1, "{url}");

            let error = locks.check().await.expect_err(&url);
            assert!(error.to_string().contains("redis-cluster://"), "{error}");
        }
    }
}
