//! Locks in PostgreSQL when processes, replies and certificates fail.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use distlock::LockClient;
use testkit::{
    PostgresServer, Witness, eventually, free_port, patient, postgres_query, unique_key,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_postgres::NoTls;

use crate::access::tls::Authority;
use crate::common::{LONG, LockText, SLACK, SOON, ms};
use crate::programs::processes::{Play, assert_no_overlap, freeze_and_kill_processes};

mod cancels;
mod commits;
mod frozen_connection;
mod migration;
mod permissions;
mod pgpool;
mod plans;
mod pooled_messages;
mod pooler;
mod roles;
mod settings;
mod sharing;
mod urls;
mod without_sslmode;

/// Starts a server whose certificate for `localhost` is from `authority`, and returns its port too.
/// `files` must include `hba.conf`.
pub(crate) fn start_with_tls(
    authority: &Authority,
    files: &[(&str, &str)],
) -> (PostgresServer, u16) {
    let (port, ours, trusted) = (free_port(), authority.issue(&["localhost"]), authority.pem());
    let settings = [
        "listen_addresses=127.0.0.1",
        &format!("port={port}"),
        "ssl=on",
        "ssl_cert_file=../server.crt",
        "ssl_key_file=../server.key",
        "ssl_ca_file=../ca.crt",
        "hba_file=hba.conf",
    ];
    let tls = [("server.crt", &*ours.certificate), ("server.key", &ours.key), ("ca.crt", &trusted)];
    (PostgresServer::start_with(&settings, &[&tls, files].concat()), port)
}

/// Makes a database without the tables, and returns its name.
fn empty_database(server: &PostgresServer) -> String {
    let name = unique_key("test").replace([':', '-'], "_");
    postgres_query(&server.url("postgres"), &format!("CREATE DATABASE {name}"));
    name
}

/// Makes a database with the tables, and returns its name.
async fn new_database(server: &PostgresServer) -> String {
    let name = empty_database(server);
    client(&server.url(&name)).await;
    name
}

/// The first value of a query.
fn value(url: &str, query: &str) -> String {
    postgres_query(url, query)[0].get(0).unwrap().to_owned()
}

/// Changes a setting of the whole server, and waits until new sessions have it. Running ones take it
/// up before their next statement.
async fn reconfigure(server: &PostgresServer, name: &str, setting: &str) {
    let url = server.url("postgres");
    postgres_query(&url, &format!("ALTER SYSTEM SET {name} = '{setting}'"));
    postgres_query(&url, "SELECT pg_reload_conf()");
    let show = format!("SHOW {name}");
    eventually("the setting is loaded", LONG, async || value(&url, &show) == setting).await;
}

/// Runs `statements` in a transaction that stays open while the session lives.
async fn begin(url: &str, statements: &str) -> tokio_postgres::Client {
    let (session, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    session.batch_execute(&format!("BEGIN; {statements}")).await.unwrap();
    session
}

async fn client(url: &str) -> LockClient {
    let client = patient(url).connect_timeout(LONG).build().unwrap();
    client.migrate().await.unwrap();
    client
}

/// The server completes a frozen process's step, such as an acquire or release, by itself, and
/// others get the lock when the lease ends. On waking, the process finds its sessions gone and
/// opens new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_is_frozen_in_the_middle_of_a_step_holds_nobody_up() {
    let (server, witness) = (PostgresServer::start(), Witness::start());
    let (url, key) = (server.url("postgres"), unique_key("frozen"));
    let ours = client(&url).await;
    let (database, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    tokio::spawn(connection);
    let theirs = Play::busy_for_ever(&key);
    let theirs = theirs.start_at(format!("{url}?application_name=theirs"), &witness);
    let here = tokio::runtime::Handle::current();
    let others_are_served = async || {
        database.batch_execute("COMMIT").await.unwrap();
        let start = Instant::now();
        let guard = ours.on(&key).wait(LONG).acquire().await.unwrap();
        assert!(start.elapsed() < ms(3_000) + SLACK, "{:?}", start.elapsed());
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'theirs'";
        assert!(!postgres_query(&url, end).is_empty());
        guard.release().await.unwrap();
    };
    for _ in 0..3 {
        let bodies = witness.testimony().bodies;
        witness.wait_for_body(theirs.id(), bodies + 1);
        // Lock the table, so that the next step blocks halfway.
        database.batch_execute("BEGIN; LOCK TABLE distlock.locks").await.unwrap();
        eventually("a step is under way", LONG, async || {
            let steps = "SELECT FROM pg_stat_activity \
                         WHERE application_name = 'theirs' AND wait_event_type = 'Lock'";
            !postgres_query(&url, steps).is_empty()
        })
        .await;
        let while_frozen = || {
            theirs.pause();
            tokio::task::block_in_place(|| here.block_on(others_are_served()));
        };
        witness.frozen(theirs.id(), while_frozen, || theirs.resume());
    }
    let bodies = witness.testimony().bodies;
    witness.wait_for_body(theirs.id(), bodies + 1);
    assert_no_overlap(&witness.testimony());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn critical_sections_never_overlap_while_processes_freeze_and_die() {
    let server = PostgresServer::shared();
    let url = server.url("postgres");
    client(&url).await;
    freeze_and_kill_processes(&url);
}

/// A proxy that can drop a reply, together with its connection.
struct Lossy {
    address: SocketAddr,
    loses: Arc<Mutex<Option<String>>>,
}

impl Lossy {
    async fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (address, loses) = (listener.local_addr().unwrap(), Arc::default());
        let orders = Arc::clone(&loses);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, server, Arc::clone(&orders)));
            }
        });
        Self { address, loses }
    }

    /// Drops the reply to the next call of the database function `function`. A call is recognised
    /// by the key literal after the name, which prepared statements have too.
    fn lose_reply_to(&self, function: &str) {
        *self.loses.lock().unwrap() = Some(format!("{function}(E'"));
    }

    async fn has_lost_it(&self) {
        let has_lost = async || self.loses.lock().unwrap().is_none();
        eventually("the reply is lost", LONG, has_lost).await;
    }
}

/// Passes everything on, up to the reply that is to be lost.
async fn carry(client: TcpStream, server: SocketAddr, loses: Arc<Mutex<Option<String>>>) {
    let (mut from_client, mut to_client) = client.into_split();
    // The server may have ended with its test.
    let Ok(server) = TcpStream::connect(server).await else { return };
    let (mut from_server, mut to_server) = server.into_split();
    // Both directions run in one task, so `Relaxed` is enough.
    let is_lost = AtomicBool::new(false);
    let requests = async {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
            let text = String::from_utf8_lossy(&buffer[..count]);
            let is_it = |function: &mut String| text.contains(&**function);
            if loses.lock().unwrap().take_if(is_it).is_some() {
                is_lost.store(true, Ordering::Relaxed);
            }
            if to_server.write_all(&buffer[..count]).await.is_err() {
                break;
            }
        }
    };
    let replies = async {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = from_server.read(&mut buffer).await {
            if is_lost.load(Ordering::Relaxed)
                || to_client.write_all(&buffer[..count]).await.is_err()
            {
                break;
            }
        }
    };
    tokio::select! {
        () = requests => {}
        () = replies => {}
    }
}

/// The row was written but the reply was lost. The owner finds its row, whether it is the only
/// holder or one of several.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_whose_reply_is_lost_is_done_once() {
    let port = free_port();
    let settings = ["listen_addresses=127.0.0.1", &format!("port={port}")];
    let server = PostgresServer::start_with(&settings, &[]);
    let url = server.url_at(port, "postgres");
    let lossy = Lossy::start((Ipv4Addr::LOCALHOST, port).into()).await;
    let client = client(&format!("postgres://postgres@{}/postgres", lossy.address)).await;
    for function in ["acquire", "enter"] {
        let key = unique_key(function);
        let request = || {
            let request = client.on(&key).lease(LONG).wait(LONG);
            if function == "enter" { request.max_holders(3) } else { request }
        };
        // Connects.
        request().acquire().await.unwrap().release().await.unwrap();
        let holders = || {
            let holders =
                "SELECT one.owner FROM distlock.locks held, distlock.held_by(held.key) one";
            let rows = postgres_query(&url, holders);
            rows.iter().map(|row| row.get(0).unwrap().to_owned()).collect::<Vec<_>>()
        };

        lossy.lose_reply_to(function);
        let guard = request().acquire().await.unwrap();
        lossy.has_lost_it().await;
        assert_eq!(holders(), [guard.owner()]);

        lossy.lose_reply_to("release");
        guard.release().await.unwrap();
        lossy.has_lost_it().await;
        eventually("nobody holds it", SOON, async || holders().is_empty()).await;
        request().acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_encrypted_and_the_server_is_checked() {
    let authority = Authority::new("ours");
    let (us, trusted) = (authority.issue(&["us"]), authority.pem());
    // Clients that connect over TCP must present a certificate.
    let rules = "local all all trust\nhostssl all all 127.0.0.1/32 trust clientcert=verify-ca\n";
    let (server, port) = start_with_tls(&authority, &[("hba.conf", rules)]);
    let builder = |host: &str, mode: &str| {
        let url = format!("postgres://postgres@{host}:{port}/postgres?sslmode={mode}");
        patient(url).connect_timeout(LONG)
    };
    let trusting = |host: &str| builder(host, "require").tls_root_cert(&trusted);

    let known = trusting("localhost").tls_client_cert(&us.certificate, &us.key);
    let client = known.connect().await.unwrap();
    client.migrate().await.unwrap();
    let guard = client.on("k").acquire().await.unwrap();
    let encrypted = "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
                     WHERE application_name LIKE 'distlock%'";
    let encrypted = postgres_query(&server.url_at(port, "postgres"), encrypted);
    assert!(!encrypted.is_empty() && encrypted.iter().all(|row| row.get(0) == Some("t")));
    guard.release().await.unwrap();

    for (builder, remedy) in [
        (builder("localhost", "require"), "tls_root_cert"),
        (trusting("localhost"), "tls_client_cert"),
        (trusting("127.0.0.1"), "is for another host"),
        (builder("localhost", "disable"), "sslmode=require"),
        (builder("localhost", "prefer"), "tls_root_cert"),
        (builder("localhost", "disable").tls_root_cert(&trusted), "sslmode=require"),
    ] {
        let error = builder.connect().await.unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}
