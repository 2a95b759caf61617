//! What a leader's work is given.

use std::ops::Deref;

use crate::fencing::FencingToken;
use crate::scope::held::HeldLock;

/// One period in which this instance leads. It derefs to the leader's [`HeldLock`], whose
/// [`stopping`](HeldLock::stopping) says when the work should end.
#[derive(Clone, Debug)]
pub struct Term {
    pub(super) held: HeldLock,
    pub(super) token: FencingToken,
}

impl Term {
    /// The number of this term: the [fencing token](crate::guide::fencing) of the lock, which grows
    /// from term to term. Two Redis primaries can give two leaders the same token, so
    /// [stamp rows](crate::guide::fencing#a-leader) with both the token and the [`owner`](HeldLock::owner).
    #[must_use]
    pub fn token(&self) -> FencingToken {
        self.token
    }
}

impl Deref for Term {
    type Target = HeldLock;

    fn deref(&self) -> &HeldLock {
        &self.held
    }
}
