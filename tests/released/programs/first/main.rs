//! Everything that a program of the first release could name, by its full type: if this does not
//! compile, programs of users do not compile either.
//!
//! A method stands here as a function pointer, `let _: fn(LockRequest, Duration) -> LockRequest =
//! LockRequest::wait;`. Where it is generic or returns a future, a function with the released bounds
//! calls it.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

mod api;
mod blocking;
mod keys;
mod layer;
mod macros;
mod urls;

use std::fmt::{Debug, Display};
use std::hash::Hash;

/// What every public type can do: move between threads, be shared and be printed.
fn ordinary<T: Debug + Send + Sync + Unpin + 'static>() {}

fn cloned<T: Clone>() {}

/// A plain value, such as a choice between settings.
fn plain<T: Copy + Debug + Eq + Hash + Send + Sync + Unpin + 'static>() {}

fn error<T: std::error::Error + Send + Sync + Unpin + 'static>() {}

fn displayed<T: Display>() {}
