//! A running client follows the file of CA certificates that its URL names.

use std::fs::{self, File};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use distlock::{LockClient, LockError};
use testkit::{
    Data, Etcd, RedisServer, ZookeeperServer, eventually, free_port, patient, server_folder,
    unique_key,
};
use tokio::runtime::Builder;

use super::tls::{Authority, Identity, TlsServer};
use crate::common::{LONG, LockText, SOON};

/// Writes the files of a new authority, and of a server certificate that it has issued.
fn rotate(folder: &Path) {
    let authority = Authority::new(&unique_key("authority"));
    let Identity { certificate, key } = authority.issue(&["localhost", "127.0.0.1"]);
    fs::write(folder.join("ca.crt"), authority.pem()).unwrap();
    fs::write(folder.join("server.crt"), &certificate).unwrap();
    fs::write(folder.join("server.key"), &key).unwrap();
    fs::write(folder.join("server.pem"), key + &certificate).unwrap();
}

fn files(folder: &Path) -> [String; 3] {
    ["ca.crt", "server.crt", "server.key"].map(|name| folder.join(name).display().to_string())
}

async fn lock_once(client: &LockClient) -> Result<(), LockError> {
    client.on(&unique_key("authority")).run(|_| async {}).await
}

async fn assert_locks(what: &str, client: &LockClient) {
    eventually(what, LONG, async || lock_once(client).await.is_ok()).await;
}

/// Starts a client for each URL, rotates the certificates in `folder`, and restarts the server.
async fn assert_clients_reconnect(urls: &[String], folder: &Path, restart: impl AsyncFnOnce()) {
    let clients: Vec<_> = urls.iter().map(|url| patient(url).build().unwrap()).collect();
    for client in &clients {
        eventually("the server is up", LONG, async || client.migrate().await.is_ok()).await;
        assert_locks("a lock before the rotation", client).await;
    }

    rotate(folder);
    restart().await;

    for (url, client) in urls.iter().zip(&clients) {
        assert_locks(&format!("a lock after the rotation, with {url}"), client).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_reconnects_to_redis_after_a_rotation() {
    let (folder, port) = (server_folder(), free_port().to_string());
    rotate(folder.path());
    let [ca, certificate, key] = files(folder.path());
    let settings = [
        ["--tls-port", &port],
        ["--tls-cert-file", &certificate],
        ["--tls-key-file", &key],
        ["--tls-auth-clients", "no"],
    ];
    let server = RedisServer::with_arguments(settings.as_flattened());
    let url = format!("rediss://127.0.0.1:{port}/?tls_root_cert={ca}");

    assert_clients_reconnect(&[url], folder.path(), async || server.restart(Data::Lost)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg(feature = "postgres")]
async fn client_reconnects_to_postgres_after_a_rotation() {
    let rules = [("hba.conf", "local all all trust\nhostssl all all all trust\n")];
    let (server, port) = crate::stores::postgres::start_with_tls(&Authority::new("old"), &rules);
    let [ca, ..] = files(server.folder());
    let urls = [
        format!("postgres://postgres@localhost:{port}?sslmode=require&tls_root_cert={ca}"),
        format!("postgres://postgres@localhost:{port}?sslmode=verify-full&sslrootcert={ca}"),
        format!("postgres://postgres@127.0.0.1:{port}?sslmode=verify-ca&sslrootcert={ca}"),
    ];

    assert_clients_reconnect(&urls, server.folder(), async || server.restart()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg(feature = "mysql")]
async fn client_reconnects_to_mysql_after_a_rotation() {
    let (folder, port) = (server_folder(), free_port());
    rotate(folder.path());
    let [ca, certificate, key] = files(folder.path());
    let settings = [&*format!("--ssl-cert={certificate}"), &format!("--ssl-key={key}")];
    let server = testkit::MariadbServer::start_with(Some(port), &settings);
    testkit::mysql_query(
        &server.url("mysql"),
        "CREATE DATABASE shop; CREATE USER app@localhost IDENTIFIED BY 'sesame'; \
         GRANT ALL ON shop.* TO app@localhost",
    );
    let urls = ["ssl-mode=REQUIRED&tls_root_cert", "ssl-ca"]
        .map(|parameter| format!("mysql://app:sesame@localhost:{port}/shop?{parameter}={ca}"));

    assert_clients_reconnect(&urls, folder.path(), async || server.restart()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn client_reconnects_to_etcd_after_a_rotation() {
    let folder = server_folder();
    rotate(folder.path());
    let [ca, certificate, key] = files(folder.path());
    let (etcd, port) = Etcd::with_tls(&["--cert-file", &certificate, "--key-file", &key]).await;
    let url = format!("etcds://127.0.0.1:{port}/?tls_root_cert={ca}");

    assert_clients_reconnect(&[url], folder.path(), async || etcd.restart(0).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "zookeeper"), ignore = "needs --features zookeeper")]
async fn client_reconnects_to_zookeeper_after_a_rotation() {
    let (folder, port) = (server_folder(), free_port());
    rotate(folder.path());
    let [ca, ..] = files(folder.path());
    let settings = format!(
        "secureClientPort={port}\nsecureClientPortAddress=127.0.0.1\n\
         serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
         ssl.clientAuth=none\nssl.keyStore.location={}\nssl.trustStore.location={ca}\n\
         ssl.trustStore.type=PEM\n",
        folder.path().join("server.pem").display(),
    );
    let server = ZookeeperServer::start_with(&settings, &[]);
    let url = format!("zookeepers://127.0.0.1:{port}/locks?tls_root_cert={ca}");

    assert_clients_reconnect(&[url], folder.path(), async || server.restart()).await;
}

/// Writes `file` as if that had happened an hour ago.
fn write_long_ago(file: &Path, text: &str) {
    fs::write(file, text).unwrap();
    let long_ago = SystemTime::now() - Duration::from_hours(1);
    File::options().write(true).open(file).unwrap().set_modified(long_ago).unwrap();
}

fn close_connections(server: &TlsServer) {
    for kind in ["normal", "pubsub"] {
        server.server.run::<u32>(&["CLIENT", "KILL", "TYPE", kind]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_or_half_written_file_loses_no_authority() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs").pem());
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let folder = server_folder();
    let (file, bundle) = (folder.path().join("ca.crt"), format!("{other}{}", authority.pem()));
    // The roots to keep are the last good ones, not the first.
    write_long_ago(&file, &other);
    let builder = || patient(format!("{}?tls_root_cert={}", server.url(), file.display()));
    let client = builder().build().unwrap();
    write_long_ago(&file, &bundle);
    assert_locks("a lock with the whole file", &client).await;

    for length in [0, 100, other.len() + 100, bundle.len() - 10] {
        write_long_ago(&file, &bundle[..length]);
        close_connections(&server);
        assert_locks(&format!("a lock with the first {length} bytes"), &client).await;
        assert!(builder().build().is_err(), "a new client accepts {length} bytes");
    }

    fs::remove_file(&file).unwrap();
    close_connections(&server);
    assert_locks("a lock without the file", &client).await;
    assert!(builder().build().is_err());

    fs::write(&file, &other).unwrap();
    close_connections(&server);
    assert_locks("a lock while the writer is between two certificates", &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authority_that_was_removed_from_the_file_is_no_longer_trusted() {
    let (authority, other) = (Authority::new("ours"), Authority::new("theirs").pem());
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let folder = server_folder();
    let file = folder.path().join("ca.crt");
    fs::write(&file, format!("{other}{}", authority.pem())).unwrap();
    let url = format!("{}?tls_root_cert={}", server.url(), file.display());
    let client = patient(url).build().unwrap();
    assert_locks("a lock with the whole file", &client).await;

    write_long_ago(&file, &other);

    eventually("the server is refused", LONG, async || {
        close_connections(&server);
        lock_once(&client).await.is_err_and(|it| it.to_string().contains("untrusted issuer"))
    })
    .await;
}

#[test]
fn client_connects_while_the_blocking_pool_of_the_program_is_full() {
    let (authority, folder) = (Authority::new("ours"), server_folder());
    let server = TlsServer::start(&authority, &authority.issue(&["127.0.0.1"]), "no");
    let file = folder.path().join("ca.crt");
    write_long_ago(&file, &authority.pem());
    let url = format!("{}?tls_root_cert={}", server.url(), file.display());
    let runtime =
        Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    let (_end_of_test, blocked) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || blocked.recv());

    let client = patient(url).wait(SOON).build().unwrap();

    runtime.block_on(lock_once(&client)).unwrap();
}
