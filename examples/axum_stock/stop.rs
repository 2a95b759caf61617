//! Shuts down a service that uses locks, even if its handlers are stuck.

use std::error::Error;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::time::Duration;

use distlock::LockClient;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Resolves when the server should stop accepting connections.
pub(crate) type Stop = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Serves until the process is told to stop, then ends in this order:
///
/// 1. Jobs and leaders begin nothing new, and the server stops accepting connections. What is in flight
///    has [`ANSWERED_WITHIN`] to finish. Without that limit, one stuck handler would block step 2 for ever.
/// 2. Handlers that still run under a lock are dropped, and their locks released. So other instances
///    need not wait until the leases end: they have the locks within a second.
pub(crate) async fn serve_until_stopped<S, E>(
    locks: &LockClient,
    serve: impl FnOnce(Stop) -> S,
) -> Result<(), Box<dyn Error>>
where
    S: Future<Output = Result<(), E>>,
    E: Error + 'static,
{
    let (stop, stopped) = oneshot::channel::<()>();
    let mut server = pin!(serve(Box::pin(async move {
        // Dropping the sender is the signal.
        let _ = stopped.await;
    })));
    let served = tokio::select! {
        ended = &mut server => ended,
        told = told_to_stop() => {
            told?;
            locks.drain();
            drop(stop);
            let in_flight = async { tokio::join!(server, locks.drained()).0 };
            timeout(ANSWERED_WITHIN, in_flight).await.unwrap_or(Ok(()))
        }
    };
    locks.shutdown(Duration::ZERO).await?;
    Ok(served?)
}

/// Waits for SIGTERM, which Kubernetes, Docker and systemd send, or for Ctrl-C.
async fn told_to_stop() -> io::Result<()> {
    #[cfg(unix)]
    let mut terminate = signal(SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_shutdown()?;
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        interrupted = tokio::signal::ctrl_c() => interrupted,
    }
}

/// How long other instances wait for a stuck handler's lock. Raise it if your requests take longer,
/// but stay below the time until SIGKILL: 30 seconds on Kubernetes, 10 with `docker stop`.
const ANSWERED_WITHIN: Duration = Duration::from_millis(250);
