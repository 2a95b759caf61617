//! Keeps the sockets of silent connections, to reset them once their server can be reached again.
//!
//! After an ordinary close, the kernel goes on resending a socket's unacknowledged requests for minutes.
//! So an acquire can arrive long after a network outage, when its release is no longer repeated, and
//! block its key for a lease. A TCP reset discards those requests.
//!
//! The reset must wait for the end of the outage, which also rules out `TCP_USER_TIMEOUT`:
//!
//! - A reset is sent only once. If it is lost, the server keeps the dead connection, which counts
//!   against its limit on connections.
//! - If the process exits during the outage, only the kernel's resending delivers its last release.
//!
//! A server counts as *reached* once it has answered or closed a new TCP connection. Accepting the
//! connection is not enough: the kernel of a stalled server does that too, and after a reset, Redis
//! drops releases that it has not read yet.

use std::net::Shutdown;
use std::time::Duration;

use socket2::Socket;

use crate::util::clock::Timestamp;
use crate::util::mutex::Mutex;

/// The silent sockets that were abandoned since a server was last reached.
///
/// Each new connection empties the list. So it never has more sockets than were open at one time,
/// however long an outage lasts.
#[derive(Debug, Default)]
pub(crate) struct AbandonedSockets(Mutex<Option<Reached>>);

/// The server that was last reached.
#[derive(Debug)]
struct Reached {
    server: String,
    at: Timestamp,
    abandoned: Vec<Socket>,
}

impl AbandonedSockets {
    /// Records that `server` was reached, and resets the sockets that were kept for it.
    ///
    /// Sockets to another server, which is a replaced primary, get an ordinary close.
    pub(super) fn note_reached(&self, server: &str, now: Timestamp) {
        let reached = Reached { server: server.to_owned(), at: now, abandoned: Vec::new() };
        let before = self.0.lock().replace(reached);
        if let Some(before) = before.filter(|before| before.server == server) {
            before.abandoned.iter().for_each(reset_on_close);
        }
    }

    /// Arranges the reset of a `socket` to `server`, which was found silent at `silent_at`, and
    /// which the caller is about to close. If a system call fails here, the socket gets an ordinary
    /// close.
    pub(super) fn add(&self, socket: &Socket, server: &str, silent_at: Timestamp) {
        let mut reached = self.0.lock();
        let Some(reached) = reached.as_mut().filter(|it| it.server == server) else { return };
        if reached.at > silent_at {
            reset_on_close(socket);
        } else if socket.shutdown(Shutdown::Both).is_ok() {
            // A duplicate keeps the socket open for the later reset. Because of the shutdown, the
            // server still sees an ordinary close.
            reached.abandoned.extend(socket.try_clone());
        }
    }
}

fn reset_on_close(socket: &Socket) {
    // This can fail if the connection has ended, and then nothing is resent anyway.
    drop(socket.set_linger(Some(Duration::ZERO)));
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn socket_to_a_replaced_primary_is_neither_kept_nor_reset() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sockets = AbandonedSockets::default();
        let kept = || sockets.0.lock().as_ref().unwrap().abandoned.len();
        let abandon = || {
            let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            sockets.add(&socket.into(), "old", Timestamp::ZERO);
            listener.accept().unwrap().0
        };
        sockets.note_reached("old", Timestamp::ZERO);
        let before_failover = abandon();
        assert_eq!(kept(), 1);

        sockets.note_reached("new", Timestamp::ZERO + Duration::from_secs(1));
        let after_failover = abandon();

        assert_eq!(kept(), 0);
        for mut far_end in [before_failover, after_failover] {
            assert_eq!(far_end.read(&mut [0]).unwrap(), 0);
            assert!(far_end.take_error().unwrap().is_none());
        }
    }
}
