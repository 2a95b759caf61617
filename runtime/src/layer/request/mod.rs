//! The data that the layer reads from a request: the parts of its key, its route and its deadline.

#[cfg(feature = "axum")]
pub(crate) mod axum;
pub(crate) mod deadline;
pub(crate) mod head;
pub(crate) mod key;
pub(crate) mod route;
mod value;
