//! The simulated Redis, and the library's scripts on it.

mod controls;
