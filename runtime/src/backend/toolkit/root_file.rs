//! The file of CA certificates that a URL names. Each new connection reads it again, since a CA may be
//! replaced while the client runs.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::pem::{certificates, root_store};
use crate::util::mutex::Mutex;

pub(crate) struct RootFile {
    path: PathBuf,
    /// The last good roots.
    roots: Mutex<Vec<CertificateDer<'static>>>,
}

impl RootFile {
    /// `pem` is what the file has now. If that is unusable, [`Tls::new`](super::tls::Tls::new) refuses it.
    pub(super) fn new(path: PathBuf, pem: &[u8]) -> Self {
        Self { path, roots: Mutex::new(certificates(pem, SETTING).unwrap_or_default()) }
    }

    /// The roots for a new connection. The file is read on a thread that may block, since the caller may
    /// have locks to renew.
    pub(crate) async fn roots(self: &Arc<Self>) -> Vec<CertificateDer<'static>> {
        let file = Arc::clone(self);
        // If that fails, or the program's blocking pool is full, the last good roots stay.
        let _ = timeout(READ_WITHIN, spawn_blocking(move || file.read())).await;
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
const WRITTEN_WITHIN: Duration = Duration::from_secs(60);

/// A small part of the default `connect_timeout`. A read that ends later serves the next connection.
const READ_WITHIN: Duration = Duration::from_millis(250);

const SETTING: &str = "tls_root_cert";
