//! Closes a client's idle connections from the other end, and sees in `/proc` that it has noticed.

use std::collections::HashSet;
use std::fs;

use testkit::eventually;

use crate::common::LONG;

/// A store that can close the connections of its clients.
pub(super) trait Closable {
    /// The ports to which a client connects.
    fn ports(&self) -> Vec<u16>;

    /// Closes at least these connections, as a server or a proxy does after an idle timeout.
    fn close(&self, connections: &[Connection]);

    /// Whether the client notices the closing while it is idle, or only at its next request.
    fn is_noticed_while_idle(&self) -> bool {
        true
    }
}

/// A TCP connection of this process.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client_port: u16,
    pub(super) server_port: u16,
    inode: String,
}

/// Closes this process's connections to `store`. Returns when the client has closed its sockets too,
/// which shows that it has noticed. A client that cannot notice yet has only received the server's FIN.
pub(super) async fn close_connections(store: &dyn Closable) {
    let connections = established(&store.ports());
    assert!(!connections.is_empty(), "the client has no connection");

    store.close(&connections);

    if !store.is_noticed_while_idle() {
        let is_old = |it: &Connection| connections.iter().any(|old| old.inode == it.inode);
        let have_ended = async || !established(&store.ports()).iter().any(is_old);
        return eventually("the connections end", LONG, have_ended).await;
    }
    eventually("the client closes its sockets", LONG, async || {
        let open = open_sockets();
        !connections.iter().any(|connection| open.contains(&connection.inode))
    })
    .await;
}

/// This process's connections to `ports` that neither end has closed.
fn established(ports: &[u16]) -> Vec<Connection> {
    let (table, ours) = (fs::read_to_string("/proc/self/net/tcp").unwrap(), open_sockets());
    let port = |address: &str| u16::from_str_radix(address.split_once(':').unwrap().1, 16).unwrap();
    let parse = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        (columns[3] == ESTABLISHED).then(|| Connection {
            client_port: port(columns[1]),
            server_port: port(columns[2]),
            inode: columns[9].to_owned(),
        })
    };
    let connections = table.lines().skip(1).filter_map(parse);
    connections.filter(|it| ports.contains(&it.server_port) && ours.contains(&it.inode)).collect()
}

/// The inodes of the sockets that this process has open.
fn open_sockets() -> HashSet<String> {
    let inode = |entry: std::io::Result<fs::DirEntry>| {
        // The file may have been closed since it was listed.
        let target = fs::read_link(entry.unwrap().path()).ok()?;
        Some(target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
    };
    fs::read_dir("/proc/self/fd").unwrap().filter_map(inode).collect()
}

/// A state in the kernel's table of connections.
const ESTABLISHED: &str = "01";
