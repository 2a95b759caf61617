//! Request bodies and streamed responses.

mod connections;
mod refused_uploads;
pub(crate) mod request_bodies;
mod slow_downloads;
mod stalled_uploads;
mod stalls_and_waiters;
