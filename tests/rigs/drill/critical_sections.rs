//! The judge's records of the bodies on each key, and of when locks were lost.

use std::collections::HashMap;
use std::time::Duration;

use crate::clock::{Moment, nanos};
use crate::fault::Kind;
use crate::report::Call;
use crate::room::Room;

/// A stretch of time; the end is open until it is known.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stretch {
    pub(crate) from: Moment,
    pub(crate) to: Moment,
}

/// The store lost locks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    pub(crate) kind: Kind,
    /// The affected key; `None` for all keys.
    pub(crate) key: Option<u32>,
    pub(crate) when: Stretch,
}

#[derive(Debug, Default)]
pub(crate) struct Key {
    /// Bodies that are running or ended recently.
    pub(crate) bodies: Vec<Body>,
    /// The earliest time at which each owner's hold can have begun.
    pub(crate) holds: HashMap<String, Moment>,
    /// Each token, and when it was drawn. The reports of different processes arrive in any order.
    pub(crate) drawn: Vec<(Moment, u64)>,
    /// The highest token that the fenced store has seen.
    pub(crate) written: u64,
    /// When the last completed body began, for exclusive holders (`true`) and for the others.
    pub(crate) completed: HashMap<bool, Moment>,
}

#[derive(Clone, Debug)]
pub(crate) struct Body {
    pub(crate) call: Call,
    pub(crate) room: Room,
    pub(crate) asked: Moment,
    pub(crate) entered: Moment,
    pub(crate) hold_since: Moment,
    /// When the body was first known to be running: its first report outside a frozen poll.
    pub(crate) present: Option<Moment>,
    pub(crate) seen: Moment,
    pub(crate) left: Option<Moment>,
    pub(crate) has_written: bool,
    /// When the body began to overlap with newer holders, and the fault that lost its lock.
    pub(crate) outlived: Option<(Moment, Kind)>,
}

impl Key {
    pub(crate) fn body(&mut self, call: Call) -> Option<&mut Body> {
        self.bodies.iter_mut().rev().find(|body| body.call == call)
    }

    /// Forgets bodies that ended long ago.
    pub(crate) fn forget(&mut self, at: Moment) {
        let memory = at.saturating_sub(nanos(MEMORY));
        self.bodies.retain(|body| body.left.is_none_or(|left| left > memory));
        if self.holds.len() > 10_000 {
            let oldest = self.bodies.iter().map(|body| body.hold_since).min().unwrap_or(memory);
            self.holds.retain(|_, since| *since >= oldest.min(memory));
        }
    }
}

/// The lowest holder limit among `bodies`.
pub(crate) fn lowest(bodies: &[Body]) -> Option<Room> {
    bodies.iter().map(|body| body.room).min()
}

/// How long an ended body is remembered, because reports may arrive late.
const MEMORY: Duration = Duration::from_secs(5);
