//! Proxies that forget settings or take less than the server does, and greetings that cannot succeed.

use tempfile::TempDir;
use testkit::MysqlProxyKind::{
    MovesSessions, RefusesSelect, RefusesSeveralStatements, SharesSessions,
};
use testkit::{MariadbServer, MockMysqlProxy, mysql_query, patient, server_folder};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{UnixListener, UnixStream};

use super::settings::use_everything;
use super::{as_app, shop};
use crate::common::{LONG, LockText};

/// Listens in a new folder. Returns the folder, the listener and the URL of `database` there.
fn listen(database: &str) -> (TempDir, UnixListener, String) {
    let folder = server_folder();
    let socket = folder.path().join("socket");
    let url = format!("mysql://root@localhost/{database}?socket={}", socket.display());
    (folder, UnixListener::bind(socket).unwrap(), url)
}

/// A proxy that overwrites `words` in each request, from their start, with `with`.
async fn rewriting(words: &'static str, with: &'static str, database: &str) -> (TempDir, String) {
    let server = MariadbServer::shared();
    shop(server, database).await;
    let (folder, listener, url) = listen(database);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let upstream = UnixStream::connect(server.socket()).await.unwrap();
            let (mut replies, mut to_server) = upstream.into_split();
            tokio::spawn(async move { copy(&mut replies, &mut to_client).await });
            tokio::spawn(async move {
                let mut request = vec![0; 64 * 1024];
                while let Ok(length @ 1..) = requests.read(&mut request).await {
                    let request = &mut request[..length];
                    let mut windows = request.windows(words.len());
                    if let Some(at) = windows.position(|window| window == words.as_bytes()) {
                        request[at..at + with.len()].copy_from_slice(with.as_bytes());
                    }
                    to_server.write_all(request).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    (folder, url)
}

/// Defaults of a server's sessions, with time zones on both sides of UTC.
const DEFAULTS: [&str; 3] =
    ["SET time_zone = '+01:00'", "SET time_zone = '-05:00'", "SET autocommit = 0"];

/// Checks that a client behind `proxy` and a direct client exclude each other for a lease, no more.
async fn assert_exclusion(proxy: &MockMysqlProxy, database: &str) {
    let url = shop(MariadbServer::shared(), database).await;
    let connect = async |url: &str| patient(url).wait(LONG).lease(LONG).connect().await.unwrap();
    let (proxied, direct) = (connect(&proxy.url(database)).await, connect(&url).await);
    let ends_within_its_lease = "SELECT 1 FROM distlock_locks WHERE owner <> '' AND \
        TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(6), expires) BETWEEN 0 AND 120";

    for (holder, other) in [(&direct, &proxied), (&proxied, &direct)] {
        let held = holder.on("k").acquire().await.unwrap();
        assert!(other.on("k").try_acquire().await.unwrap().is_none(), "two holders in {database}");
        held.extend(2 * LONG).await.unwrap();
        let second = other.on("k").fencing().try_acquire().await.unwrap();
        assert!(second.is_none(), "two holders in {database}");
        assert_eq!(mysql_query(&url, ends_within_its_lease).len(), 1, "{database}");
        held.release().await.unwrap();
    }
    assert!(direct.on("k").try_acquire().await.unwrap().is_some(), "{database} stays locked");
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_has_one_holder_behind_a_proxy_that_moves_sessions() {
    for (at, defaults) in DEFAULTS.into_iter().enumerate() {
        let proxy = MockMysqlProxy::start(MariadbServer::shared(), MovesSessions(defaults));
        assert_exclusion(&proxy, &format!("moved_{at}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_has_one_holder_behind_a_proxy_that_shares_sessions() {
    for (at, defaults) in DEFAULTS.into_iter().enumerate() {
        let proxy = MockMysqlProxy::start(MariadbServer::shared(), SharesSessions(defaults));
        assert_exclusion(&proxy, &format!("shared_{at}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn application_inherits_no_setting_behind_a_proxy_that_shares_sessions() {
    let server = MariadbServer::shared();
    let proxy = MockMysqlProxy::start(server, SharesSessions(DEFAULTS[0]));
    mysql_query(&server.url("mysql"), "CREATE DATABASE inherited");
    let client = patient(proxy.url("inherited")).wait(LONG).build().unwrap();

    client.migrate().await.unwrap();
    client.on("k").run(|_| async {}).await.unwrap();

    assert!(!proxy.has_leaked_settings());
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_do_not_matter_behind_a_proxy_that_moves_sessions() {
    let defaults = "SET NAMES latin1; SET SESSION TRANSACTION READ ONLY; \
                    SET autocommit = 0, sql_select_limit = 0, sql_safe_updates = 1, max_join_size = 1";
    let server = MariadbServer::shared();
    let proxy = MockMysqlProxy::start(server, MovesSessions(defaults));
    // The name is in each statement, so the character set matters.
    mysql_query(&server.url("mysql"), "CREATE DATABASE läden");
    let url = proxy.url("l%C3%A4den");

    patient(&url).build().unwrap().migrate().await.unwrap();

    use_everything(url, "k:".to_owned()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_works_behind_a_proxy_that_refuses_select() {
    let server = MariadbServer::shared();
    let proxy = MockMysqlProxy::start(server, RefusesSelect);
    // This user may not create tables, so `migrate` has to see that they exist.
    as_app(&shop(server, "no_select").await, "no_select");
    let url = proxy.url("no_select");

    patient(url.replacen("root", "no_select:sesame", 1)).build().unwrap().migrate().await.unwrap();

    use_everything(url, "k:".to_owned()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn old_rows_go_away_behind_a_proxy_that_refuses_select() {
    let url = shop(MariadbServer::shared(), "old_rows").await;
    mysql_query(&url, "INSERT INTO distlock_locks VALUES ('old', '', 0, '2001-01-01')");
    let proxy = MockMysqlProxy::start(MariadbServer::shared(), RefusesSelect);
    let client = patient(proxy.url("old_rows")).wait(LONG).connect().await.unwrap();

    // One release in a hundred cleans up, so bad luck cannot exhaust this loop. The connection is
    // idle during each check, so the cleanup shares its message with no other request.
    for _ in 0..3_000 {
        client.on("k").run(|_| async {}).await.unwrap();
        if mysql_query(&url, "SELECT 1 FROM distlock_locks WHERE name = 'old'").is_empty() {
            return;
        }
    }
    panic!("the old row stays");
}

/// As if the proxy answered `LAST_INSERT_ID()` with the token of an earlier request.
#[tokio::test(flavor = "multi_thread")]
async fn stale_token_does_not_grant_a_held_lock() {
    let (_folder, url) = rewriting("DO LAST_INSERT_ID(0)", "DO LAST_INSERT_ID(7)", "stale").await;
    let [holder, other] = [(); 2].map(|()| patient(&url).wait(LONG).lease(LONG));
    let (holder, other) = (holder.connect().await.unwrap(), other.connect().await.unwrap());
    let _held = holder.on("k").acquire().await.unwrap();

    assert!(other.on("k").fencing().try_acquire().await.unwrap().is_none(), "two holders");
}

#[tokio::test(flavor = "multi_thread")]
async fn splitting_port_of_mysql_router_is_refused_with_the_reason() {
    let proxy = MockMysqlProxy::start(MariadbServer::shared(), RefusesSeveralStatements);

    let error = patient(proxy.url("mysql")).connect().await.unwrap_err();

    let text = error.to_string();
    assert!(!error.is_retryable(), "{text}");
    assert!(text.contains("several statements") && text.contains("read-write port"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_that_refuses_a_rare_setting_is_used_without_it() {
    let (_folder, url) = rewriting("sql_big_selects", "x", "rare_setting").await;
    let client = patient(url).wait(LONG).connect().await.unwrap();
    client.on("k").fencing().run(|_| async {}).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_that_takes_one_statement_at_a_time_is_refused_with_the_reason() {
    let (_folder, url) = rewriting("; SHOW GLOBAL", "x", "one_statement").await;
    let error = patient(url).connect().await.unwrap_err();
    assert!(error.to_string().contains("several statements in one message"), "{error}");
}

/// The driver knows MariaDB's `ed25519`, and panics because it is built without it.
#[tokio::test(flavor = "multi_thread")]
async fn way_to_sign_in_that_is_not_supported_is_named() {
    for (plugin, named) in [
        ("client_ed25519", "ed25519"),
        ("auth_gssapi_client", "auth_gssapi_client"),
        ("mysql_clear_password", "ssl-mode=REQUIRED"),
    ] {
        let (_folder, listener, url) = listen("shop");
        tokio::spawn(async move {
            // The real server's greeting, and then a switch to the plugin.
            let (mut client, _) = listener.accept().await?;
            let mut server = UnixStream::connect(MariadbServer::shared().socket()).await?;
            let mut packet = [0; 4096];
            let length = server.read(&mut packet).await?;
            client.write_all(&packet[..length]).await?;
            assert!(client.read(&mut packet).await? > 0);
            let switch = [&[0xfe], plugin.as_bytes(), &[0], &[b'n'; 32]].concat();
            client.write_all(&[&[switch.len() as u8, 0, 0, 2], &switch[..]].concat()).await?;
            client.read_to_end(&mut Vec::new()).await
        });

        let error = patient(url.replace("root", "app:sesame")).connect().await.unwrap_err();

        let text = error.to_string();
        assert!(text.contains(named) && !text.contains("sesame"), "{text}");
    }
}
