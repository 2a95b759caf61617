//! A page for operators: who holds which lock, for how long, and who waits.
//!
//! [`LocksPage`] is a tower service, which you mount behind your application's authorisation.

mod data;
mod forgery;
mod form;
mod response;
mod service;
mod unlock;

pub use response::{PageBody, PageFuture};
pub use service::LocksPage;
