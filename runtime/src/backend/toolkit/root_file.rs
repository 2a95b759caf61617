//! The file of CA certificates that a URL names. Each new connection reads it again, since a CA may be
//! replaced while the client runs.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::pem::{certificates, root_store};
use crate::util::mutex::Mutex;

pub(crate) struct RootFile {
    path: PathBuf,
    /// The last good roots.
    roots: Mutex<Vec<CertificateDer<'static>>>,
    /// Allows one read at a time. A read cannot be cancelled, so on a mount that hangs, each new
    /// connection would otherwise keep another thread of the program's blocking pool.
    turn: Arc<Semaphore>,
}

impl RootFile {
    /// `pem` is what the file has now. If that is unusable, [`Tls::new`](super::tls::Tls::new) refuses it.
    pub(super) fn new(path: PathBuf, pem: &[u8]) -> Self {
        let roots = Mutex::new(certificates(pem, SETTING).unwrap_or_default());
        Self { path, roots, turn: Arc::new(Semaphore::new(1)) }
    }

    /// The roots for a new connection. The file is read on a thread that may block, since the caller may
    /// have locks to renew.
    pub(crate) async fn roots(self: &Arc<Self>) -> Vec<CertificateDer<'static>> {
        let reading = async {
            let turn = Arc::clone(&self.turn).acquire_owned().await;
            let file = Arc::clone(self);
            spawn_blocking(move || {
                let _turn = turn;
                file.read()
            })
            .await
        };
        // If that fails, or the program's blocking pool is full, the last good roots stay.
        let _ = timeout(READ_WITHIN, reading).await;
        self.roots.lock().clone()
    }

    fn read(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        // Opening a named pipe again would wait for a writer.
        if !fs::metadata(&self.path)?.is_file() {
            return Ok(());
        }
        let mut found = certificates(&fs::read(&self.path)?, SETTING)?;
        root_store(found.clone())?;
        // After the read, so that it shows a write that began meanwhile.
        let age = fs::metadata(&self.path)?.modified()?.elapsed();
        let age = age.unwrap_or_else(|ahead| ahead.duration());

        let mut roots = self.roots.lock();
        if age < WRITTEN_WITHIN {
            roots.retain(|root| !found.contains(root));
            found.append(&mut roots);
        }
        *roots = found;
        Ok(())
    }
}

/// For this long after a change, the file only adds roots. A bundle whose writer is between two
/// certificates is valid PEM, so only time tells it from a bundle from which a CA was removed.
const WRITTEN_WITHIN: Duration = Duration::from_mins(1);

/// A small part of the default `connect_timeout`. A read that ends later serves the next connection.
const READ_WITHIN: Duration = Duration::from_millis(250);

const SETTING: &str = "tls_root_cert";

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::runtime::Builder;

    use super::*;

    /// A full blocking pool stands in for a mount that hangs: with either, a read outlasts its caller.
    #[test]
    fn read_that_has_not_ended_is_not_joined_by_others() {
        let runtime =
            Builder::new_current_thread().max_blocking_threads(1).enable_time().build().unwrap();
        let (_end_of_test, blocked) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || blocked.recv());
        let file = Arc::new(RootFile::new(PathBuf::new(), b""));

        for _ in 0..3 {
            runtime.block_on(file.roots());
        }

        let reads = Arc::strong_count(&file) - 1;
        assert_eq!(reads, 1);
    }
}
