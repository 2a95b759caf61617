//! A request that waits for its lock, and what it needs once it has that lock.

use std::time::Duration;

use axum_core::body::Body as AxumBody;
use http::Request;

use super::plan::{Plan, Spellings};
use super::responder::Responder;
use super::upload::arrival::Arrival;
use crate::call::acquire::Acquire;
use crate::call::entries::Entries;
use crate::scope::held::HeldLock;

pub(super) struct WaitingCall {
    pub(super) request: Request<AxumBody>,
    /// `None` if no part of the request is known to be missing.
    pub(super) arrival: Option<Arrival>,
    /// Only set if it locks several keys.
    spellings: Option<Box<Spellings>>,
    /// How long the handler may run on after a drop.
    pub(super) time_to_finish: Option<Duration>,
    pub(super) responder: Responder,
}

impl WaitingCall {
    pub(super) fn new(
        mut plan: Plan,
        request: Request<AxumBody>,
        arrival: Option<Arrival>,
    ) -> (Acquire, Self) {
        let time_to_finish = plan.time_to_finish;
        let spellings = plan.spellings.take();
        let (acquire, responder) = plan.start();
        (acquire, Self { request, arrival, spellings, time_to_finish, responder })
    }

    /// Puts the lock of `entries` into the request, where the handler finds it.
    pub(super) fn insert_lock(&mut self, entries: &Entries) {
        let extensions = self.request.extensions_mut();
        if let Some(held) = entries.held_if_locked() {
            extensions.insert(match self.spellings.take() {
                Some(keys) => held.led_by(keys.own, keys.usual),
                None => held,
            });
        } else {
            // Hide the lock of an outer layer: the handler would mistake it for this layer's.
            extensions.remove::<HeldLock>();
        }
    }
}
