//! A page for operators: who holds which lock, for how long, and who waits.
//!
//! [The manual](crate::guide::page) shows how to mount a [`LocksPage`].

mod data;
mod forgery;
mod form;
mod response;
mod service;
mod unlock;

pub use response::{PageBody, PageFuture};
pub use service::LocksPage;
