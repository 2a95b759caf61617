//! Request bodies and streamed responses.

mod any_stack;
mod broken_uploads;
mod connections;
mod refused_uploads;
pub(crate) mod request_bodies;
mod slow_downloads;
mod stalled_uploads;
mod stalls_and_waiters;
