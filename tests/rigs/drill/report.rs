//! The reports that bodies send to the witness, one line of text each.

use std::fmt;
use std::str::FromStr;

use distlock::{LockError, LockErrorKind};

use crate::clock::Moment;
use crate::room::Room;

/// Identifies a call by its process, the start count of that process, and a call number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Call {
    pub(crate) process: u32,
    pub(crate) start: u32,
    pub(crate) number: u64,
}

/// Something that happened in a call, when, and in which poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) call: Call,
    pub(crate) key: u32,
    pub(crate) at: Moment,
    pub(crate) poll: Poll,
    pub(crate) what: What,
}

/// The poll during which a report was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Poll {
    pub(crate) begun: Moment,
    /// Nanoseconds of the poll in which the thread neither ran nor slept on purpose.
    pub(crate) stalled: u64,
    /// Whether the poll began before the lock's local deadline, if the lock was already held.
    pub(crate) valid: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum What {
    /// The lock is asked for.
    Began,
    /// The body got its fencing token.
    Drew(u64),
    /// The call returned.
    Ended(Outcome),
    /// The body began, with this owner and holder limit.
    Entered(String, Room),
    /// The call, or a request of its body, returned this error. It had this holder limit.
    Failed(Outcome, Room, String),
    /// A run of the job has finished this tick.
    Finished(u64),
    /// The call takes far longer than its bounds allow.
    Hangs,
    /// The body came to its end.
    Returned,
    /// The body works on.
    Ticked,
    /// The body writes to the fenced store, with its token.
    Wrote(u64),
    /// The body was dropped.
    Dropped,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Outcome {
    /// The body came to its end and the lock was released.
    Done,
    /// The lock was lost while the body ran.
    Lost,
    /// Another owner held the lock.
    Busy,
    /// The store did not answer, or refused.
    Backend,
    /// The key holds a value that is not a lock.
    Foreign,
    /// The caller gave up.
    GaveUp,
    /// The refusal came far later than `wait` allows.
    Late,
    /// An outcome that must never occur in the drill.
    Unexpected,
}

impl Outcome {
    const ALL: &[Self] = &[
        Self::Done,
        Self::Lost,
        Self::Busy,
        Self::Backend,
        Self::Foreign,
        Self::GaveUp,
        Self::Late,
        Self::Unexpected,
    ];

    pub(crate) fn of(error: &LockError) -> Self {
        match error.kind() {
            LockErrorKind::Lost { .. } => Self::Lost,
            LockErrorKind::Timeout if error.is_busy() => Self::Busy,
            // Without other callers, a wait ends only because the store has not answered.
            LockErrorKind::Backend | LockErrorKind::Timeout => Self::Backend,
            LockErrorKind::ForeignValue => Self::Foreign,
            _ => Self::Unexpected,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Done => "done",
            Self::Lost => "lost",
            Self::Busy => "busy",
            Self::Backend => "backend",
            Self::Foreign => "foreign",
            Self::GaveUp => "gave-up",
            Self::Late => "late",
            Self::Unexpected => "unexpected",
        })
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.process, self.start, self.number)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { call, key, at, poll: Poll { begun, stalled, valid }, what } = self;
        let valid = u8::from(*valid);
        let head = format_args!(
            "{} {} {} {key} {at} {begun} {stalled} {valid}",
            call.process, call.start, call.number
        );
        match what {
            What::Began => write!(f, "{head} began"),
            What::Drew(token) => write!(f, "{head} drew {token}"),
            What::Ended(outcome) => write!(f, "{head} ended {outcome}"),
            What::Entered(owner, room) => write!(f, "{head} entered {owner} {room}"),
            What::Failed(outcome, room, error) => {
                write!(f, "{head} failed {outcome} {room} {error}")
            }
            What::Finished(tick) => write!(f, "{head} finished {tick}"),
            What::Hangs => write!(f, "{head} hangs"),
            What::Returned => write!(f, "{head} returned"),
            What::Ticked => write!(f, "{head} ticked"),
            What::Wrote(token) => write!(f, "{head} wrote {token}"),
            What::Dropped => write!(f, "{head} dropped"),
        }
    }
}

impl FromStr for Report {
    type Err = ();

    fn from_str(line: &str) -> Result<Self, ()> {
        let mut words = line.split(' ');
        let mut number = || words.next()?.parse::<u64>().ok();
        let mut next = || number().ok_or(());
        let small = |number: u64| u32::try_from(number).map_err(|_| ());
        let call = Call { process: small(next()?)?, start: small(next()?)?, number: next()? };
        let (key, at) = (small(next()?)?, next()?);
        let poll = Poll { begun: next()?, stalled: next()?, valid: next()? == 1 };
        let (word, rest) = (words.next().ok_or(())?, words.next().unwrap_or_default());
        let outcome = || Outcome::ALL.iter().copied().find(|it| it.to_string() == rest).ok_or(());
        let what = match word {
            "began" => What::Began,
            "drew" => What::Drew(rest.parse().map_err(|_| ())?),
            "ended" => What::Ended(outcome()?),
            "entered" => What::Entered(rest.to_owned(), words.next().ok_or(())?.parse()?),
            "failed" => {
                let room = words.next().ok_or(())?.parse()?;
                What::Failed(outcome()?, room, words.collect::<Vec<_>>().join(" "))
            }
            "finished" => What::Finished(rest.parse().map_err(|_| ())?),
            "hangs" => What::Hangs,
            "returned" => What::Returned,
            "ticked" => What::Ticked,
            "wrote" => What::Wrote(rest.parse().map_err(|_| ())?),
            "dropped" => What::Dropped,
            _ => return Err(()),
        };
        Ok(Self { call, key, at, poll, what })
    }
}
