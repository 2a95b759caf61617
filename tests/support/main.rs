//! Tests of the test support code. If it failed to inject a fault, every test that relies on that
//! fault would pass without checking anything.

#[path = "mod.rs"]
mod support;

mod kit;
