//! How long a request holds its lock, also after its client has left.

mod client_leaves;
mod handler_outlives_client;
mod lock_in_handler;
mod locks_beneath_finish;
mod nested_calls;
mod released_too_early_or_late;
mod runs_on;
mod slow_release;
mod unread_bodies;
