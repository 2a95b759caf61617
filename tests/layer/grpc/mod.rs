//! The layers around services of tonic.

mod abandoned;
pub(crate) mod calls;
pub(crate) mod page;
pub(crate) mod streams;
mod uploads;
