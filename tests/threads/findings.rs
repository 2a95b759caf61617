//! Collects what went wrong on any thread. A run continues after a finding, to show how common it is.

use std::fmt::Display;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, panic};

/// Runs `work`, and returns the number of findings. Panics count even if they are caught.
pub(crate) fn during(work: impl FnOnce()) -> usize {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(|| Log).init();
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            COUNT.fetch_add(1, Ordering::SeqCst);
            print(panic);
        }));
    });
    let before = COUNT.load(Ordering::SeqCst);
    work();
    COUNT.load(Ordering::SeqCst) - before
}

pub(crate) fn report(finding: impl Display) {
    COUNT.fetch_add(1, Ordering::SeqCst);
    eprintln!("finding: {finding}");
}

/// The name of the keys that are unlocked by force. Only their losses are real.
pub(crate) const FORCED: &str = "forced";

/// Finds the false losses that no caller sees, such as those of background releases.
struct Log;

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        let is_loss = line.contains("lock lost") || line.contains("already lost");
        if is_loss && !line.contains(FORCED) && !line.contains("shut down") {
            report(format!("a false loss is logged: {}", line.trim_end()));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

static COUNT: AtomicUsize = AtomicUsize::new(0);
