//! Poolers that refuse clients, each in its own words, or that imitate their startup options.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use testkit::{PostgresServer, Proxy, eventually, patient};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixStream};

use super::{client, new_database, value};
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
                let startup = read_startup(&mut client).await?;
                if String::from_utf8_lossy(&startup).contains(word) {
                    let fields = format!("SFATAL\0C{code}\0M{text}\0\0");
                    return client.write_all(&frame(b"E", fields.as_bytes())).await;
                }
                let mut server = UnixStream::connect(socket).await?;
                server.write_all(&frame(b"", &startup)).await?;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_that_a_pooler_shares_keeps_its_settings_although_it_has_our_startup_option() {
    let server = PostgresServer::start();
    client(&server.url("postgres")).await;
    let application = server.url_through_pooler("postgres", 1);
    // PgBouncer sets the name for each client, and each transaction resets its own settings.
    let session = "SELECT concat_ws(' ', \
        (SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings \
         WHERE source = 'session' AND name !~ '^(application_name|transaction_)'), \
        (SELECT string_agg(name, ' ') FROM pg_prepared_statements), \
        (SELECT string_agg(name, ' ') FROM pg_listening_channels() name))";
    let before = value(&application, session);
    let url = format!("postgres://postgres@{}/postgres", start_repeating(&server).await);
    let (holder, waiter) = (client(&url).await, client(&url).await);

    let held = holder.on("k").lease(10 * LONG).wait(LONG).acquire().await.unwrap();
    let waiting = tokio::spawn(waiter.on("k").wait(LONG).acquire());
    let is_queued = async || value(&application, "SELECT count(*) FROM distlock.places") == "1";
    eventually("the waiter has queued", LONG, is_queued).await;

    assert_ne!(value(&application, "SHOW distlock.session"), "", "the pooler has set it");
    assert_eq!(value(&application, session), before);
    held.release().await.unwrap();
    waiting.await.unwrap().unwrap().release().await.unwrap();
}

/// Starts a mock of PgDog, which runs a client's startup option as a `SET` before each of its messages.
/// The sessions are those of the server's PgBouncer.
async fn start_repeating(server: &PostgresServer) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (address, socket) = (listener.local_addr().unwrap(), server.folder().join(".s.PGSQL.6432"));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            // Either side may hang up at any time, which ends the task.
            tokio::spawn(repeat_option(client, UnixStream::connect(&socket).await.unwrap()));
        }
    });
    address
}

async fn repeat_option(mut client: TcpStream, mut pool: UnixStream) -> io::Result<()> {
    let startup = String::from_utf8(read_startup(&mut client).await?).unwrap();
    let (head, options) = startup.split_once("options\0").unwrap();
    let (option, tail) = options.split_once('\0').unwrap();
    let set = format!("SET {}'\0", option.replace("-c ", "").replace('=', " = '"));
    pool.write_all(&frame(b"", format!("{head}{tail}").as_bytes())).await?;
    loop {
        client.write_all(&read_reply(&mut pool).await?).await?;
        let message = frame(&[client.read_u8().await?], &read_body(&mut client).await?);
        pool.write_all(&frame(b"Q", set.as_bytes())).await?;
        read_reply(&mut pool).await?;
        pool.write_all(&message).await?;
    }
}

/// Reads up to the frame `ReadyForQuery`.
async fn read_reply(pool: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut reply = Vec::new();
    loop {
        let kind = pool.read_u8().await?;
        reply.extend(frame(&[kind], &read_body(pool).await?));
        if kind == b'Z' {
            return Ok(reply);
        }
    }
}

/// Reads a client's first message, after declining its request for TLS.
async fn read_startup(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    const SSL_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();
    let first = read_body(client).await?;
    if first != SSL_REQUEST {
        return Ok(first);
    }
    client.write_all(b"N").await?;
    read_body(client).await
}

async fn read_body(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut body = vec![0; from.read_u32().await? as usize - 4];
    from.read_exact(&mut body).await?;
    Ok(body)
}

fn frame(kind: &[u8], body: &[u8]) -> Vec<u8> {
    [kind, &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

const RDS_PROXY: (&str, &str) =
    ("0A000", "Feature not supported: RDS Proxy currently doesn't support command-line options.");
