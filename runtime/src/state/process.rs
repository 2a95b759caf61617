//! Records the runtime and the process that a client's connections and thread belong to, for calls
//! from outside a runtime or from a forked process.

use std::process;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::runtime::Handle;

use crate::util::mutex::Mutex;

#[derive(Debug, Default)]
pub(crate) struct OwningProcess {
    /// The runtime that connected last, and its process id.
    connected: Mutex<Option<(Handle, u32)>>,
    /// The process that has the driver's thread; 0 if there is no such thread.
    ///
    /// Relaxed: a forked process gets a copy of all memory as it was at the fork.
    driver: AtomicU32,
}

impl OwningProcess {
    /// Records that the calling runtime has connected.
    pub(crate) fn note_connected(&self) {
        if let Ok(here) = Handle::try_current() {
            *self.connected.lock() = Some((here, process::id()));
        }
    }

    /// The runtime that connected last. `None` after a fork: the child must not write to its
    /// parent's connections.
    pub(crate) fn connected_runtime(&self) -> Option<Handle> {
        let connected = self.connected.lock().clone();
        connected.filter(|(_, process)| *process == process::id()).map(|(runtime, _)| runtime)
    }

    pub(crate) fn driver_starts(&self) {
        self.driver.store(process::id(), Ordering::Relaxed);
    }

    pub(crate) fn driver_ended(&self) {
        self.driver.store(0, Ordering::Relaxed);
    }

    /// Fails if this process was forked from the one that runs the driver's thread.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match self.driver.load(Ordering::Relaxed) {
            0 => Ok(()),
            driver if driver == process::id() => Ok(()),
            _ => Err(FORKED),
        }
    }
}

const FORKED: &str = "this client was used before the process forked, and its background thread \
                      does not exist in the child: make a new client after the fork";
