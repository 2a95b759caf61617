//! What a request does next, up to the call of the service.
//!
//! Nothing here knows the service's type, so a program does not compile this code again for each service.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum_core::body::Body as AxumBody;
use http::{Request, Response};

use super::decision::Decision;
use super::response::description::Limit;
use super::settings::LayerSettings;
use super::upload::arrival::Arrival;
use super::waiting_call::WaitingCall;
use crate::backend::BoxFuture;
use crate::call::acquire::Acquire;
use crate::call::entries::Entries;
use crate::error::LockError;
use crate::util::polling::polled_after_end;

#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(super) enum Step {
    Reject(Response<AxumBody>),
    RunLocked(WaitingCall, Entries),
    /// The settings are there if the request matches no route, to warn if a fallback handles it.
    RunUnlocked(Request<AxumBody>, Option<Arc<LayerSettings>>),
    Wait(Wait),
}

/// What a request waits for.
#[allow(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
pub(super) enum Wait {
    Body(BoxFuture<Step>),
    Lock(Acquire, Option<WaitingCall>),
}

impl Step {
    /// `arrival` is `None` if no part of the request is known to be missing.
    pub(super) fn new(
        decision: Decision,
        request: Request<AxumBody>,
        arrival: Option<Arrival>,
    ) -> Self {
        match decision {
            Decision::Lock(plan) if plan.time_left().is_some_and(|left| left.is_zero()) => {
                Self::Reject(plan.responder.respond_to_limit(Limit::RequestDeadline))
            }
            Decision::Lock(plan) => {
                let (acquire, call) = WaitingCall::new(plan, request, arrival);
                Self::Wait(Wait::Lock(acquire, Some(call)))
            }
            Decision::Reject(response) => Self::Reject(response),
            Decision::RunUnlocked => Self::RunUnlocked(request, None),
            Decision::RunUnmatched(settings) => Self::RunUnlocked(request, Some(settings)),
        }
    }

    /// The step after the wait for the lock.
    pub(super) fn acquired(call: WaitingCall, acquired: Result<Entries, LockError>) -> Self {
        match acquired {
            Ok(entries) => Self::RunLocked(call, entries),
            Err(error) => Self::Reject(call.responder.respond_to_refusal(error)),
        }
    }
}

impl Wait {
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        match self {
            Self::Body(receive) => receive.as_mut().poll(cx),
            Self::Lock(acquire, call) => {
                let acquired = ready!(Pin::new(acquire).poll(cx));
                let Some(call) = call.take() else { polled_after_end() };
                Poll::Ready(Step::acquired(call, acquired))
            }
        }
    }
}
