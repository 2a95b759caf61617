//! The runtimes that have called a client, whose channels renewals can borrow.

use std::future::pending;
use std::sync::Arc;

use tokio::runtime::Handle;

use crate::backend::{Backend, Channel};
use crate::util::mutex::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Callers(Mutex<Vec<Handle>>);

impl Callers {
    /// Adds the calling runtime. Forgets those that have ended, since a handle keeps files open.
    pub(crate) fn add_current(&self) {
        let Ok(here) = Handle::try_current() else { return };
        let mut runtimes = self.0.lock();
        if runtimes.iter().all(|known| known.id() != here.id()) {
            runtimes.retain(is_alive);
            runtimes.push(here);
        }
    }

    /// The open channels of these runtimes. Each answers only while its runtime is polled.
    pub(crate) fn channels(&self, backend: &dyn Backend) -> Vec<Arc<dyn Channel>> {
        let runtimes = self.0.lock().clone();
        let channel_of = |runtime: &Handle| {
            let _context = runtime.enter();
            backend.channel()
        };
        runtimes.iter().filter_map(channel_of).collect()
    }
}

/// A runtime that has ended drops a new task at once.
fn is_alive(runtime: &Handle) -> bool {
    let probe = runtime.spawn(pending::<()>());
    let is_alive = !probe.is_finished();
    probe.abort();
    is_alive
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn each_runtime_is_listed_once_until_it_has_ended() {
        let callers = Callers::default();
        let runtime = || Builder::new_current_thread().build().unwrap();
        let lasting = runtime();
        for _ in 0..5 {
            lasting.block_on(async { callers.add_current() });
            runtime().block_on(async { callers.add_current() });
        }
        let runtimes = callers.0.lock();
        assert_eq!((runtimes.len(), runtimes[0].id()), (2, lasting.handle().id()));
    }
}
