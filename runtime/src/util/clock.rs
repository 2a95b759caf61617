//! The clocks by which leases and schedules are judged.
//!
//! Validity of a hold is judged on a clock that also counts suspend: a machine that slept past the
//! lease must find its locks lost at the first check. A hypervisor that pauses a virtual machine
//! can stop even this clock, and then only the store can report the loss.
//!
//! The memory store uses tokio's clock instead, so that a test under paused time can move it.

use std::ops::{Add, Sub};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

/// The clock of a client, which depends on its store.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    /// Time since boot, suspend included.
    Boot,
    /// The caller's tokio clock, counted from an origin.
    Tokio { origin: tokio::time::Instant },
}

impl Clock {
    pub(crate) fn tokio() -> Self {
        Self::Tokio { origin: tokio::time::Instant::now() }
    }

    pub(crate) fn now(self) -> Timestamp {
        #[cfg(feature = "__simulator")]
        if let (Self::Boot, Some(world)) = (self, super::simulated::world()) {
            return Timestamp(nanos(world.now()));
        }
        match self {
            Self::Boot => Timestamp(boot_nanos()),
            Self::Tokio { origin } => {
                Timestamp(nanos(tokio_now().saturating_duration_since(origin)))
            }
        }
    }
}

/// Reads tokio's clock, also from a `Drop`. Once a test has paused time anywhere in the process,
/// tokio panics if the thread is ending. A check for that would slow every reading.
#[inline]
pub(crate) fn tokio_now() -> tokio::time::Instant {
    std::panic::catch_unwind(tokio::time::Instant::now).unwrap_or_else(|_| Instant::now().into())
}

/// A reading of a [`Clock`], in nanoseconds since its origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Timestamp(u64);

impl Timestamp {
    /// Not later than any reading. It is only ever compared, and never stands for "none".
    pub(crate) const ZERO: Self = Self(0);

    /// Later than any reading a process will ever make.
    pub(crate) const NEVER: Self = Self(u64::MAX);

    pub(crate) const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    pub(crate) const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Rounds up to a multiple of `step`.
    pub(crate) fn rounded_up(self, step: Duration) -> Self {
        Self(self.0.checked_next_multiple_of(nanos(step)).unwrap_or(self.0))
    }

    /// The time elapsed since `earlier`, saturating at zero.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    #[inline]
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(nanos(duration)))
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    #[inline]
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(duration)))
    }
}

/// The wall clock, in microseconds since 1970: for values that must keep growing across a restart,
/// never for durations.
pub(crate) fn unix_micros() -> u64 {
    let since = SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
}

/// The wall clock, for schedules. Where a test has paused tokio's clock, it moves with that one.
pub(crate) fn wall() -> SystemTime {
    static ORIGIN: LazyLock<(Instant, SystemTime)> =
        LazyLock::new(|| (Instant::now(), SystemTime::now()));
    let before = Instant::now();
    let of_tokio = tokio::time::Instant::now().into_std();
    if (before..=Instant::now()).contains(&of_tokio) {
        return SystemTime::now();
    }
    let (origin, wall) = *ORIGIN;
    wall + of_tokio.saturating_duration_since(origin) - origin.saturating_duration_since(of_tokio)
}

/// A duration in nanoseconds, saturating at `u64::MAX`.
pub(crate) fn nanos(duration: Duration) -> u64 {
    let seconds = duration.as_secs().saturating_mul(1_000_000_000);
    seconds.saturating_add(duration.subsec_nanos().into())
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn boot_nanos() -> u64 {
    posix_nanos(rustix::time::ClockId::Boottime)
}

// On macOS and the BSDs the monotonic clock goes on during sleep.
#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
fn boot_nanos() -> u64 {
    posix_nanos(rustix::time::ClockId::Monotonic)
}

#[cfg(unix)]
fn posix_nanos(clock: rustix::time::ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    // Both fields are never negative on these clocks.
    (time.tv_sec as u64).saturating_mul(1_000_000_000).saturating_add(time.tv_nsec as u64)
}

// Other systems use `Instant`; whether it counts suspend is up to the system.
#[cfg(not(unix))]
fn boot_nanos() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    nanos(ORIGIN.elapsed())
}
