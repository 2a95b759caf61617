//! A player of the release f21f01e.

extern crate distlock_f21f01e as distlock;
// The player imports from the kit, which cannot be built with this library.
extern crate self as testkit;

mod store_player;
mod support;

use support::{Orders, Reporter};

fn main() {
    let orders = Orders::given().expect("started by a test");
    store_player::play(&orders, async |_, _, _| None);
}
