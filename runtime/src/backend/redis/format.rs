//! The format in which locks are stored.

use crate::backend::SpecialKind;

/// The format in which locks are stored in Redis, for
/// [`LockClientBuilder::format`](crate::LockClientBuilder::format).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockFormat {
    /// This library's own format, with a queue in which waiters take turns.
    #[default]
    Distlock,
    /// The format of `RLock` in [Redisson](https://redisson.pro): Java services and this client
    /// exclude each other, and wake each other. See [beside Redisson](crate::guide::redisson).
    Redisson,
}

impl LockFormat {
    /// The error message, if this format does not support locks of that kind.
    pub(super) fn refuses(self, kind: SpecialKind) -> Option<&'static str> {
        (self == Self::Redisson).then_some(match kind {
            SpecialKind::Group => {
                "a lock that is shared with Redisson has one holder at a time: for others use a client without \
                 LockFormat::Redisson"
            }
            SpecialKind::Lasting => {
                "min_hold is not supported for locks shared with Redisson: use a client without LockFormat::Redisson"
            }
            SpecialKind::Inherited => {
                "a lock that is shared with Redisson cannot be handed over: use a client without LockFormat::Redisson"
            }
        })
    }

    /// The error message, if locks in this format cannot be listed or taken from their holders.
    pub(super) fn lacks_admin(self) -> Option<&'static str> {
        (self == Self::Redisson).then_some(
            "a lock that is shared with Redisson can be inspected, but not listed or taken from its holder: Redisson's \
             forceUnlock() does that",
        )
    }
}
