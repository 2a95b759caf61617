//! Waiting for a lock.

mod advice;
mod bounds;
mod busy;
mod dead_waiters;
mod distant;
mod early_confirm;
mod forged_grant;
mod impatient;
mod in_doubt;
mod latency;
mod lost_wake_ups;
mod many_acquires;
mod order;
pub(crate) mod outage;
mod overload;
mod passed_on;
mod slow_clock;
mod slow_store;
mod stalled;
mod try_lock;
mod unpolled;
mod wake_up;
