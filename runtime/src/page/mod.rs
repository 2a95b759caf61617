//! A page for operators: who holds which lock, for how long, and who waits.
//!
#![doc = include_str!("../links.md")]
#![cfg_attr(any(not(doctest), feature = "axum"), doc = include_str!("../../docs/page.md"))]
// Rustdoc does not copy the screenshot.
#![doc = "\n<style>img[src='page.png'] { display: none }</style>"]

mod data;
mod forgery;
mod form;
mod response;
mod service;
mod unlock;

pub use response::{PageBody, PageFuture};
pub use service::LocksPage;
