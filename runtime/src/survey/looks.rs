//! Finds the holds that the store has lost without their holders' knowing, as after `FLUSHALL`.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::known_holder::JITTER;
use crate::backend::roll_call::report::ReportedHold;
use crate::client::LockStatus;
use crate::client::inspect::MAX_LISTED;
use crate::util::clock::Timestamp;
use crate::util::owner_id::client_of;

/// The last look at each key, also if the key was free.
#[derive(Debug, Default)]
pub(super) struct Looks(HashMap<Arc<str>, Look>);

#[derive(Debug)]
struct Look {
    /// From the request to the reply.
    during: RangeInclusive<Timestamp>,
    owners: Vec<Arc<str>>,
}

impl Looks {
    pub(super) fn note(&mut self, status: &LockStatus, during: RangeInclusive<Timestamp>) {
        // A list that was cut does not show who is missing.
        if status.holders().len() < MAX_LISTED {
            let owners = status.holders().iter().map(|it| Arc::clone(it.shared_owner())).collect();
            self.0.insert(status.key().into(), Look { during, owners });
        } else {
            self.0.remove(status.key());
        }
    }

    pub(super) fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| is_wanted(key));
    }

    /// Whether the store lacked `hold`, although the hold lasted from before that look until after it. Its
    /// client described the hold at some moment within `reported`.
    pub(super) fn lack(&self, hold: &ReportedHold, reported: &RangeInclusive<Timestamp>) -> bool {
        let Some(Look { during, owners }) = self.0.get(&hold.key) else { return false };
        let began_before = hold.age > reported.end().since(*during.start()) + JITTER;
        let went_on = during.end() <= reported.start();
        // A hold that is ending or detaching gets another owner of the same client.
        let client = client_of(&hold.owner);
        let is_its = |owner: &Arc<str>| {
            *owner == hold.owner || (client.is_some() && client_of(owner) == client)
        };
        began_before && went_on && !owners.iter().any(is_its)
    }
}
