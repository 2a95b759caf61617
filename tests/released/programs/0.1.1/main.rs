//! Everything that version 0.1.1 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit a3dbe91 differs from f21f01e, without
//! the hidden names that begin with `__`. The command's part is in `runtime/cli/tests/`.
//!
//! A method stands here as a function pointer. Where it is generic or returns a future, a function with
//! the released bounds calls it.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

mod api;
mod duties;
mod settings;
mod survey;
mod urls;

use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// What every public type can do: move between threads, be shared and be printed.
fn ordinary<T: Debug + Send + Sync + Unpin + 'static>() {}

/// Data without a client in it.
fn data<T: Clone + Debug + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe + 'static>() {}

fn copied<T: Copy>() {}

fn compared<T: Eq>() {}

fn hashed<T: Eq + Hash>() {}

fn displayed<T: Display>() {}

fn sent<T: Send>(_: T) {}
