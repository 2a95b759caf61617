//! Clients of the last release and of today share locks, leaders and jobs on every store, as they do
//! during a rolling upgrade. `DISTLOCK_RELEASE` names the commit of another release of format 3
//! instead. `older.rs` has the releases of earlier formats.
//!
//! Each client is a process of its own. Those of the release are built from its source, see
//! `old_program`.

mod common;
#[macro_use]
mod every_store;
mod format_3;
mod old_program;
mod releases;

use std::env;
use std::sync::LazyLock;

use testkit::Orders;

/// The release whose clients play.
fn release() -> &'static str {
    static NAMED: LazyLock<Option<String>> = LazyLock::new(|| env::var("DISTLOCK_RELEASE").ok());
    NAMED.as_deref().unwrap_or_else(releases::last)
}

/// The whole life of a child of the current version; passes at once where it is run as a test.
#[test]
fn store_child() {
    if let Some(orders) = Orders::given() {
        format_3::player::play(&orders);
    }
}
