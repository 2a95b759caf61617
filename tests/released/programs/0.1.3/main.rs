//! Everything that version 0.1.3 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit a0ffda52 differs from a067422, without
//! the hidden names that begin with `__`. The command gained nothing.
//!
//! A method stands here as a function pointer. Where it is generic or returns a future, a function with
//! the released bounds calls it.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

mod layer;
mod settings;
mod testing;
