//! The data that the layer reads from a request: the parts of its key, its route, its deadline and
//! its body.

#[cfg(feature = "axum")]
mod axum;
pub(crate) mod body;
pub(crate) mod deadline;
pub(crate) mod head;
pub(crate) mod interruption;
pub(crate) mod key;
pub(crate) mod route;
mod value;

#[cfg(feature = "axum")]
pub(crate) use self::axum::route;
#[cfg(not(feature = "axum"))]
pub(crate) use self::route::route;
