//! TCP ports for the servers of a test.
//!
//! A child process has a copy of each of our sockets until it has begun its own program, and some
//! test is always starting one. So a socket that was dropped may go on listening for a while, and
//! keep the next server from its port. Nothing here relies on a drop.

use std::env;
use std::fs::File;
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FlockOperation, flock};
use tokio::net::{TcpListener, TcpSocket};

/// A port on which nothing listens, and which no other test is given: a proxy may close its socket and
/// open it again.
///
/// Ports are reserved in blocks. A process owns a block while it holds the lock on the block's
/// file.
pub fn free_port() -> u16 {
    // What listens on this port ends with the test, so no release that is owed to it would be answered.
    #[cfg(feature = "end-drivers")]
    distlock::__simulator::end_drivers_with_this_thread();
    static PORTS: Mutex<Ports> = Mutex::new(Ports { blocks: Vec::new(), next: 0..0 });
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    (0..1_000)
        .map(|_| ports.next())
        // An unrelated program may be listening there.
        .find(|port| is_port_free(*port))
        .expect("one of a thousand ports is free")
}

/// Whether a server could listen on `port`. The probe never listens, so on Linux a copy of it is in
/// the way of no socket with `SO_REUSEADDR`, which every server sets.
pub fn is_port_free(port: u16) -> bool {
    let probe = TcpSocket::new_v4().expect("a socket");
    probe.set_reuseaddr(true).expect("a socket");
    probe.bind((Ipv4Addr::LOCALHOST, port).into()).is_ok()
}

/// Makes `listener` and all its copies refuse connections and give up the port.
pub(crate) fn stop_listening(listener: TcpListener) {
    let socket = OwnedFd::from(listener.into_std().expect("its runtime runs"));
    // Only Linux can shut a listener down. Elsewhere it is just closed.
    let stopped = TcpStream::from(socket).shutdown(Shutdown::Read);
    assert!(stopped.is_ok() || !cfg!(target_os = "linux"), "{stopped:?}");
}

/// The ports that this process has reserved.
struct Ports {
    /// The first port of each block, with the locked file.
    blocks: Vec<(u16, File)>,
    next: Range<u16>,
}

impl Ports {
    fn next(&mut self) -> u16 {
        if self.next.is_empty() {
            self.blocks.extend(reserve_block());
            // With all blocks taken, the oldest ports of this process are the likeliest to be free again.
            self.blocks.rotate_right(1);
            let (first, _) =
                self.blocks.first().expect("a block, and a folder for temporary files");
            self.next = *first..first + BLOCK;
        }
        self.next.next().expect("it was filled")
    }
}

/// Takes a block that no running process has.
fn reserve_block() -> Option<(u16, File)> {
    (FIRST..LAST).step_by(usize::from(BLOCK)).find_map(|first| {
        let path = env::temp_dir().join(format!("distlock-test-ports-{first}"));
        // The file may be left from a run of another user, and then we may only read it.
        let file = File::open(&path).or_else(|_| File::create(&path)).ok()?;
        flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok().then_some((first, file))
    })
}

/// The first port of the range, which lies below the kernel's ephemeral ports. Otherwise a client
/// that retries a stopped server could get the server's port as its source port and connect to
/// itself. A cluster node also listens 10 000 above its port, still below the ephemeral ports.
const FIRST: u16 = 11_000;
const LAST: u16 = 21_000;
/// Small, so that there are enough blocks if each test has a process of its own, as under nextest.
const BLOCK: u16 = 100;
