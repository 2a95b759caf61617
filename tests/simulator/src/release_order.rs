//! The stores' rule that an owner is released only after its requests to take the lock have ended or
//! were dropped.
//!
//! A store may send such a request late, or again. If a release could overtake it, the request would take
//! a lock that nobody releases.

use std::collections::BTreeMap;
use std::sync::Arc;

use distlock::__simulator::OwnerEvent;

/// Follows the requests of each owner.
#[derive(Debug, Default)]
pub struct ReleaseOrder {
    owners: BTreeMap<Arc<str>, Requests>,
    breach: Option<String>,
}

#[derive(Debug, Default)]
struct Requests {
    /// How many requests to take the lock are in flight.
    taking: u32,
    is_released: bool,
}

impl ReleaseOrder {
    /// Takes note of an event of `owner`.
    pub fn see(&mut self, owner: &Arc<str>, event: OwnerEvent) {
        let requests = self.owners.entry(Arc::clone(owner)).or_default();
        let mistake = match event {
            OwnerEvent::TakeBegins => {
                requests.taking += 1;
                requests.is_released.then_some("asks for the lock after its release")
            }
            OwnerEvent::TakeEnds => {
                // A killed process's requests are dropped outside its own tasks.
                requests.taking = requests.taking.saturating_sub(1);
                None
            }
            OwnerEvent::ReleaseBegins => {
                requests.is_released = true;
                (requests.taking > 0).then_some("is released while it still asks for the lock")
            }
        };
        if let Some(mistake) = mistake {
            self.breach.get_or_insert_with(|| format!("{owner} {mistake}"));
        }
    }

    /// How the rule was first broken, if it was.
    #[must_use]
    pub fn breach(&self) -> Option<&str> {
        self.breach.as_deref()
    }
}
