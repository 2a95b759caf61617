//! The command `distlock`, tried as people use it: from shells, at terminals, with signals.

// Each promise has a test that was seen to fail without it.

mod doctor;
mod generate;
mod kit;
mod look;
mod released;
mod run;
mod stores;
mod terminal;
mod watch;
