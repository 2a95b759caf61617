//! Classifies requests by whether they may be reordered.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Ends a hold or a place in a queue: nothing of its owner may take effect after it.
    Ends,
    /// Changes nothing that a late arrival could spoil.
    Harmless,
    /// May begin a hold or a place in a queue.
    Takes,
}
