//! `doctor` says "not checked" for a check that could not run, instead of passing or omitting it.

use testkit::{Imitation, PostgresServer, Proxy, RedisServer, postgres_query as query};

use crate::kit::{Place, code, findings, remedy};

/// Asserts that each of `checks` says "not checked", and that none of them has passed as well.
#[track_caller]
fn assert_unchecked(found: &[(String, String)], checks: &[&str]) {
    for check in checks {
        let has = |text: String| found.iter().any(|(finding, _)| finding.contains(&text));
        assert!(has(format!(" {check}: not checked")), "{check} in {found:#?}");
        assert!(!has(format!("ok {check}:")), "{check} in {found:#?}");
    }
}

const OF_REDIS: [&str; 4] = ["settings", "version", "rights", "clock"];
const OF_LOCKS: [&str; 4] = ["locks", "messages", "tokens", "round trip"];

#[test]
fn stopped_redis_is_not_asked_for_each_permission() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    server.pause();

    let found = findings(&proxy.url());

    assert_unchecked(&found, &OF_REDIS);
    assert_unchecked(&found, &OF_LOCKS);
    remedy(&found, "wrong connection");
    assert!(!proxy.requests().iter().any(|it| it.starts_with("ZSCORE")), "{:?}", proxy.requests());
}

#[test]
fn redis_with_paused_writes_has_only_its_permissions_unchecked() {
    let server = RedisServer::start();
    server.run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);

    let found = findings(&server.url());

    assert_unchecked(&found, &["rights"]);
    remedy(&found, "ok eviction");
    remedy(&found, "ok clock");
}

#[test]
fn redis_without_its_password_is_unchecked() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);

    let found = findings(&server.url());

    assert_unchecked(&found, &OF_REDIS);
    remedy(&found, "wrong connection");
}

#[test]
fn redis_that_refuses_connections_is_unchecked_and_wrong() {
    let found = findings(&format!("redis://127.0.0.1:{}/", testkit::free_port()));

    assert_unchecked(&found, &OF_REDIS);
    remedy(&found, "wrong settings");
}

#[test]
fn stopped_node_of_a_quorum_does_not_pass() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    nodes[2].pause();
    let hosts = nodes.each_ref().map(|node| node.address().to_string()).join(",");

    let found = findings(&format!("redlock://{hosts}/"));

    let rights = found.iter().map(|(it, _)| it).filter(|it| it.contains(" rights: "));
    let has_passed: Vec<_> = rights.map(|it| !it.starts_with("note rights: not checked")).collect();
    assert_eq!(has_passed, [true, true, false], "{found:#?}");
}

#[cfg(all(feature = "cluster", feature = "sentinel"))]
#[test]
fn servers_that_cannot_be_found_are_unchecked_and_wrong() {
    let address = format!("127.0.0.1:{}", testkit::free_port());
    for url in [format!("redis-cluster://{address}"), format!("redis-sentinel://{address}/orders")]
    {
        remedy(&findings(&url), "wrong server: not checked");
    }
}

#[test]
fn redis_with_renamed_commands_names_each_check_that_needs_them() {
    let renamed = ["INFO", "CONFIG"].map(|name| ["--rename-command", name, ""]).concat();
    let evicts = ["--maxmemory-policy", "allkeys-lru"];
    let server = RedisServer::with_arguments(&[&renamed[..], &evicts].concat());

    let found = findings(&server.url());

    assert_unchecked(&found, &["version", "eviction", "replicas", "durability", "failover"]);
    remedy(&found, "note rights: not checked: +info");
    remedy(&found, "ok locks");
}

#[test]
fn what_redis_does_not_report_is_unchecked() {
    let server = RedisServer::start();
    let imitation = Imitation::of_requests(server.address(), |words| match &*words[0] {
        "INFO" => Some("+connected_clients:1".to_owned()),
        "TIME" => Some("-ERR unsupported".to_owned()),
        _ => None,
    });

    let found = findings(&imitation.url());

    assert_unchecked(&found, &["version", "eviction", "replicas", "durability", "clock"]);
}

#[test]
fn permission_that_is_missing_is_reported_although_the_connection_then_breaks() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-exists"]);
    let proxy = Proxy::start(server.address());
    proxy.include_self_test();
    proxy.cut_at_next_request("ZSCORE");

    let found = findings(&proxy.url());

    remedy(&found, "wrong rights: missing: +exists");
    assert_unchecked(&found, &["rights"]);
}

#[test]
fn unanswered_check_of_permissions_leaves_no_key_behind() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    proxy.include_self_test();
    let gate = proxy.hold_next_reply("HSET");

    let found = findings(&proxy.url());

    assert!(gate.is_reached());
    assert_unchecked(&found, &["rights"]);
    let keys: Vec<String> = server.run(&["KEYS", "distlock:doctor:*"]);
    assert!(keys.iter().all(|key| server.run::<i64>(&["PTTL", key]) != -1), "{keys:?}");
}

/// The server wraps this denial in another error.
#[test]
fn denied_exec_does_not_pass() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-exec"]);

    remedy(&findings(&server.url()), "wrong rights: missing: +exec");
}

#[test]
fn checks_that_need_a_lock_are_unchecked_on_a_full_redis() {
    let server = RedisServer::start();
    server.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);

    assert_unchecked(&findings(&server.url()), &["rehearsal", "messages", "tokens"]);
}

/// A server with distlock's tables, and the URLs of its administrator and of a user for locks.
fn postgres() -> (PostgresServer, String, String) {
    let server = PostgresServer::start();
    let admin = server.url("postgres");
    assert_eq!(code(Place::shared().distlock("migrate").env("DISTLOCK_URL", &admin)), 0);
    query(&admin, "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA distlock TO app");
    let app = admin.replace("postgres@", "app@");
    (server, admin, app)
}

#[test]
fn what_postgres_hides_from_its_user_is_unchecked() {
    let (_server, admin, app) = postgres();
    for (privilege, checks) in [
        ("EXECUTE ON FUNCTION pg_is_in_recovery", &["hosts"][..]),
        ("EXECUTE ON FUNCTION current_setting(text)", &["durability", "vacuum", "sessions"]),
        ("EXECUTE ON FUNCTION clock_timestamp", &["clock"]),
        ("EXECUTE ON FUNCTION string_agg(text, text)", &["replicas"]),
        ("SELECT ON pg_namespace", &["rights"]),
        ("SELECT ON pg_class", &["durability"]),
        ("SELECT ON pg_settings", &["durability"]),
    ] {
        query(&admin, &format!("REVOKE {privilege} FROM PUBLIC"));

        assert_unchecked(&findings(&app), checks);

        query(&admin, &format!("GRANT {privilege} TO PUBLIC"));
    }
}

#[test]
fn two_primaries_of_postgres_that_cannot_be_told_apart_do_not_pass() {
    let servers = [postgres(), postgres()];
    for (_, admin, _) in &servers {
        query(admin, "REVOKE EXECUTE ON FUNCTION pg_postmaster_start_time FROM PUBLIC");
    }
    let hosts = servers.each_ref().map(|(server, ..)| server.host()).join(",");

    assert_unchecked(&findings(&format!("postgres://app@{hosts}/postgres")), &["hosts"]);
}

#[test]
fn settings_of_a_standby_of_postgres_are_unchecked() {
    let (primary, ..) = postgres();
    let standby = primary.start_standby();

    let found = findings(&standby.url("postgres"));

    assert_unchecked(&found, &["replicas", "settings", "transactions"]);
}

#[cfg(feature = "mysql")]
#[test]
fn what_mysql_hides_from_its_user_is_unchecked() {
    let server = testkit::MariadbServer::start();
    let grants = "CREATE DATABASE shop; CREATE USER app@localhost; \
                  GRANT ALL ON shop.* TO app@localhost";
    testkit::mysql_query(&server.url("mysql"), grants);

    let found = findings(&server.url("shop").replace("root@", "app@"));

    assert_unchecked(&found, &["role", "transactions"]);
}

#[test]
fn settings_of_files_are_unchecked() {
    let place = Place::shared();

    let found = findings(&format!("file://{}", place.folder.path().display()));

    assert_unchecked(&found, &["settings"]);
}

#[cfg(feature = "etcd")]
#[test]
fn settings_and_tokens_of_etcd_are_unchecked() {
    assert_unchecked(&findings(&testkit::Etcd::shared().url()), &["settings", "tokens"]);
}

#[cfg(feature = "zookeeper")]
#[test]
fn settings_and_tokens_of_zookeeper_are_unchecked() {
    let server = testkit::ZookeeperServer::start();

    let found = findings(&format!("zookeeper://{}/locks", server.address()));

    assert_unchecked(&found, &["settings", "tokens"]);
}
