//! Tests of the rule in `known.rs`, without I/O: its cases one by one, and a search over histories.

mod cases;
mod client;
mod search;
mod world;
