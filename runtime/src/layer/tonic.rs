//! tonic integration: `NamedService` for the wrapped services, and lock errors as a `Status`.

use ::tonic::metadata::{MetadataMap, MetadataValue};
use ::tonic::server::NamedService;
use ::tonic::{Code, Status};
use bytes::Bytes;

use super::buffered::BufferedLockService;
use super::finish::FinishService;
use super::response::description::{Circumstances, Description};
use super::response::grpc::{DO_NOT_RETRY, RETRY_PUSHBACK, status_details};
use super::service::LockService;
use crate::error::{LockError, LockErrorKind};
use crate::scope::Scope;

impl<S: NamedService> NamedService for LockService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: NamedService> NamedService for BufferedLockService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: NamedService> NamedService for FinishService<S> {
    const NAME: &'static str = S::NAME;
}

/// Lets methods return errors from locks that they acquire themselves, for example with
/// `#[distributed_lock]`. The status matches that of [`LockLayer`](crate::layer::LockLayer), but
/// does not claim that nothing was done.
impl From<LockError> for Status {
    fn from(error: LockError) -> Self {
        let description = Description::new(&error, Circumstances::IN_HANDLER);
        description.report(&error);
        let details = status_details(&description, &description.detail, error.retry_advice());
        let mut metadata = MetadataMap::new();
        // For other errors, the client's retry policy decides.
        if has_interrupted_work(&error) {
            metadata.insert(RETRY_PUSHBACK, MetadataValue::from_static(DO_NOT_RETRY));
        }
        let code = Code::from_i32(i32::from(description.grpc_code));
        Self::with_details_and_metadata(code, description.detail, Bytes::from(details), metadata)
    }
}

/// Whether `error` has stopped locked work half-way, which an automatic retry would repeat.
fn has_interrupted_work(error: &LockError) -> bool {
    match error.kind() {
        LockErrorKind::HoldLimit | LockErrorKind::Lost { .. } => true,
        // Either the shutdown ended a hold, whose error has no `waited`, or it refused a call inside
        // a locked function that had begun.
        LockErrorKind::ShutDown => {
            let was_held = error.key().is_some() && error.waited().is_none();
            was_held || !Scope::current().is_empty()
        }
        LockErrorKind::Backend
        | LockErrorKind::Config
        | LockErrorKind::ForeignValue
        | LockErrorKind::InvalidKey
        | LockErrorKind::NotInstalled
        | LockErrorKind::QueueFull
        | LockErrorKind::Reentrant
        | LockErrorKind::Timeout => false,
    }
}
