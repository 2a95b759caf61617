//! Shared and limited locks.

mod crowds;
mod groups;
mod kinds;
mod overloaded;
