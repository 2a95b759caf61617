//! The network between the servers of a store, from which one server can be cut off.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use testkit::free_port;

/// Its threads end with the drill.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers(Arc<State>);

#[derive(Debug, Default)]
struct State {
    cut_off: Mutex<Option<usize>>,
    changed: Condvar,
}

impl Peers {
    /// Opens a port that leads to `port` of the server `to`. `sender` tells from the first bytes of a
    /// connection which server has opened it.
    pub(crate) fn link(
        &self,
        to: usize,
        port: u16,
        sender: impl Fn(&[u8]) -> Option<usize> + Clone + Send + 'static,
    ) -> u16 {
        let (peers, entrance) = (self.clone(), free_port());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, entrance)).expect("a free port");
        thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let (peers, sender) = (peers.clone(), sender.clone());
                // However a connection ends, its server sees it closed, and opens another.
                thread::spawn(move || -> io::Result<()> {
                    let mut greeting = [0; 4096];
                    let length = near.peek(&mut greeting)?;
                    let ends = [sender(&greeting[..length]), Some(to)];
                    let far = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
                    near.set_nodelay(true)?;
                    far.set_nodelay(true)?;
                    thread::scope(|scope| {
                        scope.spawn(|| peers.carry(&near, &far, ends));
                        peers.carry(&far, &near, ends);
                    });
                    Ok(())
                });
            }
        });
        entrance
    }

    /// Holds back all that `server` and the others send each other. `None` delivers it.
    pub(crate) fn cut_off(&self, server: Option<usize>) {
        *self.0.cut_off.lock().expect("not poisoned") = server;
        self.0.changed.notify_all();
    }

    fn carry(&self, mut from: &TcpStream, mut to: &TcpStream, ends: [Option<usize>; 2]) {
        let mut bytes = [0; 16_384];
        loop {
            let length = from.read(&mut bytes).unwrap_or(0);
            // The end of a connection is held back, too.
            let cut_off = self.0.cut_off.lock().expect("not poisoned");
            drop(self.0.changed.wait_while(cut_off, |it| it.is_some() && ends.contains(it)));
            if length == 0 || to.write_all(&bytes[..length]).is_err() {
                // It may be closed already.
                let _ = to.shutdown(Shutdown::Both);
                return;
            }
        }
    }
}
