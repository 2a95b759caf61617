//! Classifies requests by whether they may be reordered.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Ends a hold or a place in a queue: no earlier `Takes` request of its owner may take effect
    /// after it.
    Ends,
    /// Is safe to execute late or out of order.
    Harmless,
    /// May begin a hold or a place in a queue.
    Takes,
}
