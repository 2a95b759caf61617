//! How many callers a lock has room for.

use std::fmt;
use std::str::FromStr;

use distlock::settings::LockOptions;

/// A caller's holder limit: the most bodies that may run at once, including its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Room(u32);

impl Room {
    pub(crate) const ALONE: Self = Self(1);
    pub(crate) const TWO: Self = Self(2);
    pub(crate) const THREE: Self = Self(3);
    pub(crate) const SHARED: Self = Self(u32::MAX);

    /// All limits that the drill uses.
    pub(crate) const ALL: [Self; 4] = [Self::ALONE, Self::TWO, Self::THREE, Self::SHARED];

    /// The limits that a key's callers choose from; a repeated entry is chosen more often. Some
    /// keys have one kind of caller, others several.
    pub(crate) const fn of_callers(key: u32) -> &'static [Self] {
        match key % 4 {
            0 => &[Self::ALONE],
            1 => &[Self::THREE, Self::THREE, Self::TWO],
            2 => &[Self::SHARED, Self::SHARED, Self::SHARED, Self::ALONE],
            _ => &[Self::SHARED, Self::SHARED, Self::THREE, Self::TWO, Self::ALONE],
        }
    }

    pub(crate) fn options(self) -> LockOptions {
        match self {
            Self::ALONE => LockOptions::new(),
            Self::SHARED => LockOptions::new().shared(),
            Self(limit) => LockOptions::new().max_holders(limit),
        }
    }

    /// As a number for `max_holders`.
    pub(crate) const fn limit(self) -> u32 {
        self.0
    }

    /// Whether this many bodies may run at once.
    pub(crate) fn is_enough_for(self, bodies: usize) -> bool {
        u32::try_from(bodies).is_ok_and(|bodies| bodies <= self.0)
    }
}

impl fmt::Display for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            &Self::SHARED => f.pad("any"),
            Self(limit) => f.pad(&limit.to_string()),
        }
    }
}

impl FromStr for Room {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL.into_iter().find(|room| room.to_string() == text).ok_or(())
    }
}
