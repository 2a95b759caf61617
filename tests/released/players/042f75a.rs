//! A player of the release 042f75a.

extern crate distlock_042f75a as distlock;
// The player imports from the kit, which cannot be built with this library.
extern crate self as testkit;

mod player;
mod support;

use support::{Orders, Reporter};

fn main() {
    let orders = Orders::given().expect("started by a test");
    player::play(&orders);
}
