//! The grammar of keys, routes and durations.

mod duration;
mod escape;
mod fuzz;
mod grammar;
mod mistaken;
mod route;
mod suggest;
