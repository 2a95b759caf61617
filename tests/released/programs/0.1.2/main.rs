//! Everything that version 0.1.2 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit a067422 differs from a3dbe91, without
//! the hidden names that begin with `__`. The command's part is in `runtime/cli/tests/`.
//!
//! A method stands here as a function pointer. Where it is generic or returns a future, a function with
//! the released bounds calls it.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

mod api;
mod settings;
mod testing;
