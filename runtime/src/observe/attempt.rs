//! Metrics and spans for one call: its wait, its outcome, and how long it held the lock.

use std::sync::Arc;

use super::metrics;
use super::name::Name;
use super::spans::{AcquireSpan, HoldSpan};
use crate::error::{LockError, LockErrorKind};
use crate::lease::{HoldEnd, Lease};
use crate::options::Settings;
use crate::protocol::hold::Loss;
use crate::util::clock::{Clock, Timestamp};

/// Measures an acquire. If dropped without an outcome, it counts as cancelled.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// `None` once the outcome is recorded, or if there is nothing to record.
    name: Option<Name>,
    /// `None` if its wait is not measured.
    begun_at: Option<Timestamp>,
    expects_a_holder: bool,
    is_set_aside: bool,
    span: AcquireSpan,
}

/// Measures how long a call holds its lock, until dropped. Drop it after the hold, so that it can
/// tell a loss from a release. Tasks that the call spawned may hold the lock for longer.
// Boxed: it is moved with its call several times, and is empty unless metrics or spans are enabled.
#[derive(Debug)]
pub(crate) struct HoldTimer(Option<Box<Held>>);

#[derive(Debug)]
struct Held {
    name: Name,
    /// `None` if its duration is not measured.
    at: Option<Timestamp>,
    lease: Arc<Lease>,
    span: HoldSpan,
}

impl Attempt {
    /// Starts measuring an acquire of `key`.
    #[inline]
    pub(crate) fn new(name: &Name, key: &str, clock: Clock, settings: &Settings) -> Self {
        let begun_at = metrics::ENABLED.then(|| clock.now());
        let (span, expects_a_holder) = (AcquireSpan::new(name, key), settings.expects_a_holder());
        Self { name: Some(name.clone()), begun_at, expects_a_holder, is_set_aside: false, span }
    }

    /// An attempt that is refused before it begins; without a name it is not counted.
    pub(crate) fn not_begun(name: Option<Name>) -> Self {
        let span = AcquireSpan::none();
        Self { name, begun_at: None, expects_a_holder: false, is_set_aside: false, span }
    }

    /// From now on a drop is not counted: a call with several keys has let go of this one.
    pub(crate) fn set_aside(&mut self) {
        self.is_set_aside = true;
    }

    #[inline]
    pub(crate) fn acquired(mut self, lease: &Arc<Lease>) -> HoldTimer {
        if metrics::ENABLED || self.span.is_enabled() {
            return self.record_grant(lease);
        }
        self.name = None;
        HoldTimer::none()
    }

    pub(crate) fn name(&self) -> &str {
        static UNNAMED: Name = Name::UNNAMED;
        self.name.as_ref().unwrap_or(&UNNAMED)
    }

    /// Whether it is no failure to find the lock held: for a try-lock, and for a standby.
    pub(crate) fn expects_a_holder(&self) -> bool {
        self.expects_a_holder
    }

    fn record_grant(mut self, lease: &Arc<Lease>) -> HoldTimer {
        let Some(name) = self.end("acquired") else { return HoldTimer::none() };
        let span = self.span.acquired(&name, lease);
        if !metrics::ENABLED && !span.is_enabled() {
            return HoldTimer::none();
        }
        let at = lease.begun_at();
        if let Some(begun_at) = self.begun_at {
            metrics::waited(&name, at.since(begun_at));
        }
        HoldTimer(Some(Box::new(Held { name, at: Some(at), lease: Arc::clone(lease), span })))
    }

    pub(crate) fn refused(mut self, error: &LockError) {
        let outcome = match error.kind() {
            LockErrorKind::Backend => "backend",
            LockErrorKind::Config => "config",
            LockErrorKind::ForeignValue => "foreign_value",
            LockErrorKind::HoldLimit => "hold_limit",
            LockErrorKind::InvalidKey => "invalid_key",
            LockErrorKind::Lost { .. } => "lost",
            LockErrorKind::NotInstalled => "not_installed",
            LockErrorKind::QueueFull => "queue_full",
            LockErrorKind::Reentrant => "reentrant",
            LockErrorKind::ShutDown => "shut_down",
            LockErrorKind::Timeout if self.expects_a_holder => "busy",
            LockErrorKind::Timeout => "timeout",
        };
        if outcome != "busy" {
            self.span.fail(outcome);
        }
        self.end(outcome);
    }

    pub(crate) fn runs_unlocked(mut self) {
        self.span.fail("backend");
        self.end("unlocked");
    }

    fn end(&mut self, outcome: &'static str) -> Option<Name> {
        let name = self.name.take()?;
        metrics::ended(&name, outcome);
        self.span.end(outcome);
        Some(name)
    }
}

impl HoldTimer {
    /// Measures nothing, for a nested call or a call without a lock.
    pub(crate) fn none() -> Self {
        Self(None)
    }

    /// Counts only a loss, for a hold that `attach` has begun.
    pub(crate) fn attached(lease: &Arc<Lease>) -> Self {
        let (name, span) = (Name::UNNAMED, HoldSpan::none());
        let held = || Box::new(Held { name, at: None, lease: Arc::clone(lease), span });
        Self(metrics::ENABLED.then(held))
    }
}

impl Drop for Attempt {
    #[inline]
    fn drop(&mut self) {
        match self.name {
            None => {}
            Some(_) if self.is_set_aside => self.span.end("let_go"),
            Some(_) => drop(self.end("cancelled")),
        }
    }
}

impl Drop for HoldTimer {
    #[inline]
    fn drop(&mut self) {
        if let Some(held) = self.0.take() {
            held.end();
        }
    }
}

impl Held {
    fn end(self) {
        let Self { name, at, lease, span } = self;
        if let Some(at) = at {
            // A guard may be kept for longer than its lock.
            let until = lease.now().min(lease.deadline()).min(lease.limit());
            metrics::held(&name, until.since(at));
        }
        let end = match lease.over() {
            Some(HoldEnd::Lost(loss)) => {
                span.fail(match loss {
                    Loss::Expired | Loss::Taken(_) => "lost",
                    Loss::Limit => "hold_limit",
                    Loss::ShutDown => "shut_down",
                });
                if lease.mark_loss_counted() {
                    metrics::lost(&name, cause(loss));
                }
                cause(loss)
            }
            Some(HoldEnd::Released) => "released",
            // A task that the call has spawned still holds the lock.
            None => "left",
        };
        span.end(end);
    }
}

/// The word for `loss` in metrics and spans.
pub(super) fn cause(loss: Loss) -> &'static str {
    match loss {
        Loss::Expired => "expired",
        Loss::Limit => "max_hold",
        Loss::ShutDown => "shut_down",
        Loss::Taken(_) => "taken",
    }
}
