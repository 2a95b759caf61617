//! Poolers that refuse clients, each in its own words.

use std::net::{Ipv4Addr, SocketAddr};

use testkit::{PostgresServer, Proxy, patient};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, UnixStream};

use super::{client, new_database};
use crate::common::{LONG, LockText, ms};

/// Starts a mock of a pooler. It refuses each client whose first message contains `word`, with this
/// SQLSTATE and text, and passes the others on to `server`.
async fn start_refusing(
    server: &PostgresServer,
    word: &'static str,
    (code, text): (&'static str, &'static str),
) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (address, socket) = (listener.local_addr().unwrap(), server.folder().join(".s.PGSQL.5432"));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let socket = socket.clone();
            // Either side may hang up at any time, which ends the task.
            tokio::spawn(async move {
                let length = client.read_u32().await?;
                let mut startup = vec![0; length as usize - 4];
                client.read_exact(&mut startup).await?;
                if String::from_utf8_lossy(&startup).contains(word) {
                    let fields = format!("SFATAL\0C{code}\0M{text}\0\0");
                    let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
                    return client
                        .write_all(&[b"E", &length[..], fields.as_bytes()].concat())
                        .await;
                }
                let mut server = UnixStream::connect(socket).await?;
                server.write_all(&[&length.to_be_bytes(), &startup[..]].concat()).await?;
                copy_bidirectional(&mut client, &mut server).await.map(drop)
            });
        }
    });
    address
}

/// Starts a mock of RDS Proxy. A client takes its sessions for shared ones.
pub(super) async fn start(server: &PostgresServer) -> SocketAddr {
    start_refusing(server, "options", RDS_PROXY).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_that_refuses_startup_options_is_used_without_them() {
    let server = PostgresServer::shared();
    let database = new_database(&server).await;
    for refusal in [
        RDS_PROXY,
        ("08P01", "unsupported startup parameter: options"),
        ("XX000", "unsupported startup parameter in options: distlock.session"),
    ] {
        let pooler = start_refusing(&server, "options", refusal).await;
        let url = format!("postgres://postgres@{pooler}/{database}");
        let guard = client(&url).await.on("k").wait(LONG).acquire().await.unwrap();
        guard.release().await.unwrap();

        let own_options = patient(format!("{url}?options=-c%20work_mem%3D8MB")).wait(LONG);
        let error = own_options.connect().await.unwrap_err();
        assert!(error.to_string().contains("refuses the URL's options"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_at_sign_in_is_retried_only_if_it_may_pass() {
    let server = PostgresServer::shared();
    for (refusal, may_pass) in [
        (("57P03", "the database system is starting up"), true),
        (("53300", "sorry, too many clients already"), true),
        (("55000", "database \"shop\" is not currently accepting connections"), true),
        (("08P01", "no more connections allowed (max_client_conn)"), true),
        (("08P01", "SASL authentication failed"), false),
        (("08P01", "no such database: shop"), false),
        (("08P01", "SSL required"), false),
        (("XX000", "Tenant or user not found"), false),
        (("42501", "permission denied for database \"shop\""), false),
        (("42704", "unrecognized configuration parameter \"x\""), false),
    ] {
        let pooler = start_refusing(&server, "user", refusal).await;
        let locks = patient(format!("postgres://app@{pooler}/shop")).wait(ms(0)).build().unwrap();
        let error = locks.migrate().await.unwrap_err();
        assert_eq!(error.is_retryable(), may_pass, "{error}");
        let said = error.to_string();
        assert!(said.contains(refusal.1) && !said.contains("GRANT USAGE"), "{said}");
    }
}

/// PgBouncer has one code for a wrong password and for startup options that it does not know.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_that_a_pooler_has_refused_is_not_sent_again_without_options() {
    let refusal = ("08P01", "SASL authentication failed");
    let proxy = Proxy::blind(start_refusing(&PostgresServer::shared(), "user", refusal).await);
    let locks = patient(format!("postgres://app:wrong@{}/shop", proxy.address())).build().unwrap();

    locks.migrate().await.unwrap_err();

    assert_eq!(proxy.connections(), 1);
}

const RDS_PROXY: (&str, &str) =
    ("0A000", "Feature not supported: RDS Proxy currently doesn't support command-line options.");
