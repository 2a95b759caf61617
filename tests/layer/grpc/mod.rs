//! The layers around services of tonic.

mod abandoned;
pub(crate) mod calls;
mod cancelled_imports;
pub(crate) mod page;
pub(crate) mod streams;
mod uploads;
