//! Locks around routes and services: axum, tonic, and whatever else tower can wrap.
//!
//! Start from [`LockLayer`] and [`FinishLayer`], and see [the guide](crate::guide::routes).

mod body;
mod buffered;
mod calls;
mod decision;
mod finish;
mod future;
mod held_in_request;
#[expect(clippy::module_inception, reason = "the file of `LockLayer`")]
mod layer;
mod ready_call;
mod request;
mod response;
mod service;
mod settings;

#[cfg(feature = "axum")]
mod extractor;
#[cfg(feature = "tonic")]
mod grpc_upload;
#[cfg(feature = "tonic")]
mod tonic;

pub use body::{BoxError, LockBody};
pub use buffered::{BufferedLockLayer, BufferedLockService};
pub use calls::{LockCalls, LockCallsFuture, LockCallsLayer};
#[cfg(feature = "axum")]
pub use extractor::LockMissing;
pub use finish::{FinishFuture, FinishLayer, FinishService};
pub use future::LockFuture;
pub use layer::LockLayer;
pub use request::deadline::Deadline;
pub use request::head::RequestHead;
pub use request::key::{ExtractKey, IntoKey, RouteTemplate};
pub use response::rejection::Rejection;
pub use service::LockService;
pub use settings::Hold;
