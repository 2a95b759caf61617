//! Clients of the last release and of today share locks, leaders and jobs on every store, as they do
//! during a rolling upgrade. `older.rs` has the releases before it.
//!
//! Each client is a process of its own. Those of the release are built from its source, see
//! `old_program`.

mod common;
#[macro_use]
mod every_store;
mod format_3;
mod old_program;

use testkit::Orders;

/// Version 0.1.1.
const RELEASE: &str = "a3dbe91";

/// The whole life of a child of the current version; passes at once where it is run as a test.
#[test]
fn store_child() {
    if let Some(orders) = Orders::given() {
        format_3::player::play(&orders);
    }
}
