//! The warnings that the library has logged in this process.

use std::sync::{MutexGuard, Once};

use testkit::logged;
use tracing::Level;

/// All warnings since the first call.
pub(crate) fn warnings() -> MutexGuard<'static, Vec<String>> {
    static LISTEN: Once = Once::new();
    LISTEN.call_once(|| {
        logged::listen_to(|it| {
            !it.is_span() && it.target().starts_with("distlock") && *it.level() <= Level::WARN
        });
    });
    logged::lines()
}

/// The warnings that contain `text`.
pub(crate) fn about(text: &str) -> Vec<String> {
    warnings().iter().filter(|warning| warning.contains(text)).cloned().collect()
}
