//! What a client is told when its request is refused or interrupted.

mod after_work;
mod duplicates;
mod events;
mod if_busy;
mod overload;
pub(crate) mod own_answers;
mod rejected_requests;
mod request_deadline;
mod retries;
