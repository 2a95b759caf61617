//! What a caller who leaves costs: ordinary programs that drop locked functions, in paused time.
//!
//! The key of a dropped function stays locked for a while. A longer time prevents more oversales, and
//! refuses more calls. These tests count both, so that neither can be traded for the other unseen.
//! `--nocapture` prints the counts.

mod oversales;
mod programs;
mod promise;
mod shop;
mod streams;
mod workers;
