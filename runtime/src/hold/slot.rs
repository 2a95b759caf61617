//! A direct try's wait for one of its channel's [slots](crate::backend::slots).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::refusal::{Refusal, within_wait};
use super::wait_mode::WaitMode;
use crate::backend::slots::{Slot, Slots, Turn};
use crate::backend::{Channel, StoreError};
use crate::observe::telemetry;

/// Waits for a slot for the time that is `left`. After a refusal there is nothing to release.
pub(super) async fn wait(
    channel: &Arc<dyn Channel>,
    slots: &Slots,
    key: &Arc<str>,
    mode: WaitMode,
    left: Option<Duration>,
) -> Result<Slot, Refusal> {
    let turn = match left {
        Some(left) => Turn::Within(left),
        None if matches!(mode, WaitMode::FurtherKey { .. }) => Turn::First,
        None => Turn::Unlimited,
    };
    let since = Instant::now();
    let (probed, key) = (Arc::clone(channel), Arc::clone(key));
    let taking = pin!(slots.take(turn, move || probed.inspect(&key)));
    if let Some(slot) = within_wait(left, taking).await? {
        if channel.is_open() {
            return Ok(slot);
        }
        slots.free(slot);
    } else if left.is_some_and(|left| since.elapsed() >= left) {
        // The queue drops a caller whose time is over by tokio's clock. That can be before its timer
        // fires, and before the client's clock agrees.
        return Err(Refusal::TimedOut);
    }
    let text = "the connection to the store was lost while the request waited for its turn";
    Err(StoreError::unavailable(text).unsent().inconclusive().into())
}

/// Frees the `slot` of a request that has ended.
pub(super) fn free(channel: &dyn Channel, slot: Slot) {
    let Some(slots) = channel.slots() else { return };
    slots.free(slot);
    // A lost connection has a warning of its own.
    if let Some(calls) = slots.take_unserved().filter(|_| channel.is_open()) {
        telemetry::store_too_slow(calls);
    }
}
