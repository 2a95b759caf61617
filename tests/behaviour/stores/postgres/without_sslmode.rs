//! A URL that says nothing about TLS gets it where psql would, and works where psql would.

use std::net::Ipv4Addr;

use testkit::{PostgresServer, Proxy, free_port, patient, postgres_query};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::{client, start_with_tls, value};
use crate::access::tls::Authority;
use crate::common::{LONG, LockText};

/// The test's own server on 127.0.0.1. On Linux, this address leads there but counts as another host.
const HOST: &str = if cfg!(target_os = "linux") { "0.0.0.0" } else { "127.0.0.1" };

/// Starts a server with TLS, the tables, and the user `app`, whom `rules` admit.
async fn start(rules: &str) -> (PostgresServer, u16) {
    let rules = format!("local all all trust\n{rules}\n");
    let (server, port) = start_with_tls(&Authority::new("unknown"), &[("hba.conf", &rules)]);
    let admin = server.url_at(port, "postgres");
    client(&admin).await;
    postgres_query(
        &admin,
        "CREATE ROLE app LOGIN PASSWORD 'secret'; GRANT USAGE ON SCHEMA distlock TO app",
    );
    (server, port)
}

/// Takes a lock as `app`, and returns whether all its sessions are encrypted, as `t` or `f`.
async fn encryption_of_a_lock(server: &PostgresServer, port: u16, parameters: &str) -> String {
    let locks = client(&format!("postgres://app:secret@{HOST}:{port}/postgres{parameters}")).await;
    let guard = locks.on("k").wait(LONG).acquire().await.unwrap();
    let encrypted = value(
        &server.url_at(port, "postgres"),
        "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'app'",
    );
    guard.release().await.unwrap();
    encrypted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_password_is_encrypted_if_the_server_offers_tls() {
    let (server, port) = start("host all app all password").await;

    assert_eq!(encryption_of_a_lock(&server, port, "").await, "t");
    assert_eq!(encryption_of_a_lock(&server, port, "?sslmode=disable").await, "f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg(target_os = "linux")]
async fn plain_password_is_withheld_from_another_host_that_admits_the_user_only_without_tls() {
    let (server, port) = start("hostnossl all app all password").await;
    let locks = patient(format!("postgres://app:secret@{HOST}:{port}/postgres")).build().unwrap();

    let error = locks.migrate().await.unwrap_err();

    assert!(error.to_string().contains("sslmode=disable to send it"), "{error}");
    assert_eq!(encryption_of_a_lock(&server, port, "?sslmode=disable").await, "f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_is_not_sent_again_in_the_clear() {
    let (_server, port) = start("host all app all password").await;
    let proxy = Proxy::blind((Ipv4Addr::LOCALHOST, port).into());
    let locks = patient(format!("postgres://app:wrong@{}/postgres", proxy.address()));

    let error = locks.build().unwrap().migrate().await.unwrap_err();

    assert!(error.to_string().contains("authentication failed"), "{error}");
    assert_eq!(proxy.connections(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_password_is_not_sent_in_the_clear_after_a_dropped_handshake() {
    let (server, port) = start("host all app all password").await;
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://app:secret@{}/postgres", relay.local_addr().unwrap());
    tokio::spawn(async move {
        // It accepts the first request for TLS, and hangs up on the handshake.
        let (mut first, _) = relay.accept().await.unwrap();
        first.read_exact(&mut [0; 8]).await.unwrap();
        first.write_all(b"S").await.unwrap();
        first.read_u8().await.unwrap();
        drop(first);
        while let Ok((mut client, _)) = relay.accept().await {
            let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });

    let _held = patient(url).build().unwrap().on("k").wait(LONG).acquire().await.unwrap();

    let clear = "SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                 WHERE usename = 'app' AND NOT ssl";
    assert_eq!(value(&server.url_at(port, "postgres"), clear), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_whom_the_server_admits_only_without_tls_gets_locks() {
    let (server, port) = start("hostnossl all app all scram-sha-256").await;

    assert_eq!(encryption_of_a_lock(&server, port, "").await, "f");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_whom_pgbouncer_admits_only_without_tls_gets_locks() {
    let identity = Authority::new("unknown").issue(&["localhost"]);
    let files = [
        ("pooler.crt", &*identity.certificate),
        ("pooler.key", &*identity.key),
        ("users", "\"postgres\" \"\"\n"),
        ("rules", "hostnossl all all 127.0.0.1/32 trust\n"),
    ];
    let server = PostgresServer::start_with(&["listen_addresses="], &files);
    let folder = server.folder().display();
    let pooler = server.start_pooler_on_tcp_with(&format!(
        "auth_type=hba\nauth_hba_file={folder}/rules\nauth_file={folder}/users\n\
         client_tls_sslmode=allow\nclient_tls_cert_file={folder}/pooler.crt\n\
         client_tls_key_file={folder}/pooler.key"
    ));

    let locks = client(&format!("postgres://postgres:any@{HOST}:{}/postgres", pooler.port())).await;

    locks.on("k").wait(LONG).acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_whose_tls_is_unusable_grants_locks() {
    let (port, identity) = (free_port(), Authority::new("unknown").issue(&["localhost"]));
    let settings = [
        "listen_addresses=127.0.0.1",
        &format!("port={port}"),
        "ssl=on",
        "ssl_cert_file=../server.crt",
        "ssl_key_file=../server.key",
        // rustls has no cipher in CBC mode.
        "ssl_max_protocol_version=TLSv1.2",
        "ssl_ciphers=ECDHE-ECDSA-AES128-SHA256",
    ];
    let files = [("server.crt", &*identity.certificate), ("server.key", &*identity.key)];
    let server = PostgresServer::start_with(&settings, &files);
    postgres_query(&server.url_at(port, "postgres"), "CREATE ROLE app LOGIN SUPERUSER");

    assert_eq!(encryption_of_a_lock(&server, port, "").await, "f");
}
