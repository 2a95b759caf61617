//! Imitates proxies for MySQL in front of a real server, after what their source code does.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::{Builder, Runtime};

use super::folder::server_folder;
use super::mariadb::MariadbServer;

/// A proxy on a Unix socket. It stops when this value is dropped.
#[derive(Debug)]
pub struct MockMysqlProxy {
    folder: TempDir,
    has_leaked: Arc<AtomicBool>,
    runtime: Option<Runtime>,
}

/// How a [`MockMysqlProxy`] differs from a TCP proxy. Where a variant has statements, they give a
/// new session its defaults.
#[derive(Clone, Copy, Debug)]
pub enum MysqlProxyKind {
    /// Sends each message to a new session. MaxScale does that to an idle client at a switchover.
    MovesSessions(&'static str),
    /// Lends the session to the application after each message, until a message uses a variable.
    /// ProxySQL does that with `set_query_lock_on_hostgroup=0`.
    SharesSessions(&'static str),
    /// Refuses a message that begins with `SELECT`, as ProxySQL does with its sample rules.
    RefusesSelect,
    /// Refuses several statements in one message, as MySQL Router does on its splitting port.
    RefusesSeveralStatements,
}

impl MockMysqlProxy {
    pub fn start(server: &MariadbServer, kind: MysqlProxyKind) -> Self {
        let (folder, has_leaked) = (server_folder(), Arc::<AtomicBool>::default());
        // A runtime of its own, since the caller may have none, or block it.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build().unwrap();
        let listener = {
            let _context = runtime.enter();
            UnixListener::bind(folder.path().join("socket")).unwrap()
        };
        let (socket, leaks) = (server.socket(), Arc::clone(&has_leaked));
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, socket.clone(), kind, Arc::clone(&leaks)));
            }
        });
        Self { folder, has_leaked, runtime: Some(runtime) }
    }

    /// The URL of `database`, as the user root.
    pub fn url(&self, database: &str) -> String {
        let socket = self.folder.path().join("socket");
        format!("mysql://root@localhost/{database}?socket={}", socket.display())
    }

    /// Whether the application was lent a session in which a client had changed a setting.
    pub fn has_leaked_settings(&self) -> bool {
        self.has_leaked.load(SeqCst)
    }
}

impl Drop for MockMysqlProxy {
    fn drop(&mut self) {
        // Dropping a runtime blocks, which panics in an async test.
        self.runtime.take().unwrap().shutdown_background();
    }
}

async fn serve(
    mut client: UnixStream,
    socket: PathBuf,
    kind: MysqlProxyKind,
    has_leaked: Arc<AtomicBool>,
) -> io::Result<()> {
    let mut server = UnixStream::connect(socket).await?;
    let (mut replies, mut owns_session) = (vec![0; 64 * 1024], false);
    loop {
        let first = tokio::select! {
            first = client.read_u8() => first?,
            length = server.read(&mut replies) => match length? {
                0 => return Ok(()),
                length => {
                    client.write_all(&replies[..length]).await?;
                    continue;
                }
            },
        };
        // A client sends a query only after the last reply, so the server is silent now.
        let request = read_packet(first, &mut client).await?;
        if let [_, _, _, 0, QUERY, text @ ..] = &request[..] {
            match kind {
                MysqlProxyKind::MovesSessions(defaults) => reset(&mut server, defaults).await?,
                MysqlProxyKind::SharesSessions(defaults) if !owns_session => {
                    has_leaked.fetch_or(!run(&mut server, QUERY, IS_UNCHANGED).await?, SeqCst);
                    reset(&mut server, defaults).await?;
                    owns_session = text.contains(&b'@');
                }
                MysqlProxyKind::RefusesSelect if text.starts_with(b"SELECT") => {
                    let reason =
                        "connection is locked to hostgroup 0 but trying to reach hostgroup 1";
                    client.write_all(&refusal(9006, reason)).await?;
                    continue;
                }
                MysqlProxyKind::RefusesSeveralStatements if text.contains(&b';') => {
                    let reason = "Multi-Statements are forbidden if connection-sharing is enabled.";
                    client.write_all(&refusal(4501, reason)).await?;
                    continue;
                }
                _ => {}
            }
        }
        server.write_all(&request).await?;
    }
}

/// Makes the session like a new one: also rolls its transaction back.
async fn reset(server: &mut UnixStream, defaults: &str) -> io::Result<()> {
    assert!(run(server, RESET_CONNECTION, "").await?);
    for statement in defaults.split("; ") {
        assert!(run(server, QUERY, statement).await?, "the server refuses {statement}");
    }
    Ok(())
}

/// Sends a command that returns no rows, and returns whether it has succeeded.
async fn run(server: &mut UnixStream, command: u8, text: &str) -> io::Result<bool> {
    server.write_all(&packet(0, &[&[command], text.as_bytes()].concat())).await?;
    let first = server.read_u8().await?;
    Ok(read_packet(first, server).await?[4] != ERROR)
}

/// Reads the rest of a packet, and returns all of it.
async fn read_packet(first: u8, from: &mut UnixStream) -> io::Result<Vec<u8>> {
    let mut packet = vec![first, 0, 0, 0];
    from.read_exact(&mut packet[1..]).await?;
    packet.resize(4 + u32::from_le_bytes([first, packet[1], packet[2], 0]) as usize, 0);
    from.read_exact(&mut packet[4..]).await?;
    Ok(packet)
}

fn refusal(code: u16, reason: &str) -> Vec<u8> {
    packet(1, &[&[ERROR][..], &code.to_le_bytes(), b"#HY000", reason.as_bytes()].concat())
}

fn packet(sequence: u8, payload: &[u8]) -> Vec<u8> {
    [&payload.len().to_le_bytes()[..3], &[sequence], payload].concat()
}

const QUERY: u8 = 0x03;
const RESET_CONNECTION: u8 = 0x1f;
const ERROR: u8 = 0xff;

/// Fails if the session has the lock timeout of distlock, which would fail the application's writes.
const IS_UNCHANGED: &str =
    "SET @unchanged = IF(@@innodb_lock_wait_timeout > 1, 1, (SELECT 1 UNION ALL SELECT 2))";
