//! What the tests and their players share.

#![allow(dead_code)]

mod process;
mod witness;

pub(crate) use process::Orders;
pub(crate) use witness::Reporter;
