//! The data that the layer reads from a request: the parts of its key, its route and its deadline.

pub(crate) mod deadline;
pub(crate) mod head;
pub(crate) mod key;
pub(crate) mod route;
mod value;
