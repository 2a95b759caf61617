//! Combines the errors of several nodes into one error.

use super::tally::majority;
use crate::backend::{StoreError, StoreErrorKind};

/// The errors of nodes in one round.
pub(super) struct Failures {
    nodes: usize,
    errors: Vec<StoreError>,
}

impl Failures {
    pub(super) fn new(nodes: usize) -> Self {
        Self { nodes, errors: Vec::new() }
    }

    pub(super) fn add(&mut self, failure: StoreError) {
        self.errors.push(failure);
    }

    pub(super) fn count(&self) -> usize {
        self.errors.len()
    }

    pub(super) fn count_of(&self, kind: StoreErrorKind) -> usize {
        let mut count = 0;
        for error in &self.errors {
            count += usize::from(error.kind == kind);
        }
        count
    }

    /// The error for a round without a majority. It is `Refused`, which means that retrying does
    /// not help, if so many nodes refused that the rest cannot form a majority.
    pub(super) fn no_majority(&self) -> StoreError {
        let refused = self.count_of(StoreErrorKind::Refused);
        let kind = if refused + majority(self.nodes) > self.nodes {
            StoreErrorKind::Refused
        } else {
            StoreErrorKind::Unavailable
        };
        self.error(kind)
    }

    /// An error of `kind` that lists the errors of the nodes.
    pub(super) fn error(&self, kind: StoreErrorKind) -> StoreError {
        // List the errors of `kind` first: they are the cause.
        let mut reasons = Vec::new();
        for is_reason in [true, false] {
            for error in &self.errors {
                if (error.kind == kind) == is_reason {
                    reasons.push(error.to_string());
                }
            }
        }
        let (count, nodes) = (self.errors.len(), self.nodes);
        let text = if reasons.is_empty() {
            format!("fewer than {} of the {nodes} nodes of the quorum agree", majority(nodes))
        } else {
            format!(
                "{count} of the {nodes} nodes of the quorum gave no answer, {} are needed: {}",
                majority(nodes),
                reasons.join("; ")
            )
        };
        StoreError::new(kind, text)
    }
}
