//! One place in a queue.

use std::sync::Arc;

use uuid::Uuid;

use crate::util::clock::Timestamp;

#[cfg_attr(test, derive(Clone))]
pub(super) struct Place {
    pub(super) owner: Arc<str>,
    pub(super) deadline: Timestamp,
    pub(super) listener: Uuid,
}

/// The index of the place of `contender`, which has at most one in a queue.
pub(super) fn position_of(places: &[Place], contender: &str) -> Option<usize> {
    places.iter().position(|place| *place.owner == *contender)
}

pub(super) fn forget_ended(places: &mut Vec<Place>, now: Timestamp) {
    places.retain(|place| place.deadline > now);
}
