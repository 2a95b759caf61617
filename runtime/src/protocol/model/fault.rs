//! The faults that the checker injects, once or twice in a run, at any point.

use super::bounds::{Bounds, FROZEN, Faults, LATE, STRAY};
use super::messages::{Messages, Response, Route};
use super::process::{Life, Process};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process dies and loses all its state.
    Die,
    /// A message arrives twice, the second time late.
    DoubleEvent(usize),
    /// The process is suspended, possibly for longer than a lease.
    Freeze,
    /// The store executes a request, but the reply is lost.
    LoseResponse(usize),
    /// The channel is lost with all its requests, but the first of them still takes effect late.
    LoseChannel(usize),
    LoseEvent(usize),
    /// A request never reaches the store.
    LoseRequest(usize),
    SlowResponse(usize),
    SlowEvent(usize),
    /// A request is delayed, and holds up the requests behind it.
    SlowRequest(usize),
}

impl Fault {
    /// The faults of the given kind that can hit `process` now.
    pub(super) fn all(process: &Process, faults: Faults) -> impl Iterator<Item = Self> {
        let is_wake_up = |fault: &Self| matches!(fault, Self::Die | Self::LoseEvent(_));
        Self::any(process).filter(move |fault| faults == Faults::Any || is_wake_up(fault))
    }

    fn any(process: &Process) -> impl Iterator<Item = Self> {
        let Messages { routes, responses, events, .. } = &process.messages;
        let in_time =
            |route: &usize| routes[*route].front().is_some_and(|head| head.delay.is_none());
        let routes = (0..routes.len()).filter(in_time);
        let responses = (0..responses.len()).filter(|at| responses[*at].delay.is_none());
        let events = (0..events.len()).filter(|at| events[*at].1.is_none());
        [Self::Die, Self::Freeze]
            .into_iter()
            .chain(routes.flat_map(|route| {
                [Self::LoseChannel(route), Self::LoseRequest(route), Self::SlowRequest(route)]
            }))
            .chain(responses.flat_map(|at| [Self::LoseResponse(at), Self::SlowResponse(at)]))
            .chain(
                events.flat_map(|at| {
                    [Self::DoubleEvent(at), Self::LoseEvent(at), Self::SlowEvent(at)]
                }),
            )
    }

    /// Injects the fault.
    pub(super) fn inject(self, process: &mut Process, bounds: &Bounds) {
        let now = process.now();
        let late = Some(now + LATE);
        let messages = &mut process.messages;
        match self {
            Self::Die => process.die(bounds),
            Self::DoubleEvent(at) => {
                let event = messages.events[at].0.clone();
                messages.events.push((event, late));
            }
            Self::Freeze => process.life = Life::Frozen(now + FROZEN),
            Self::LoseResponse(at) => {
                messages.responses[at].reply = None;
                messages.responses[at].delay = late;
            }
            Self::LoseChannel(route) => {
                let mut stray = messages.routes[route][0].clone();
                stray.delay = Some(now + STRAY);
                messages.strays.push(stray);
                while !messages.routes[route].is_empty() {
                    lose_request(messages, route);
                }
                if route == Route::Callers as usize {
                    messages.channel += 1;
                }
            }
            Self::LoseEvent(at) => drop(messages.events.remove(at)),
            Self::LoseRequest(route) => lose_request(messages, route),
            Self::SlowResponse(at) => messages.responses[at].delay = late,
            Self::SlowEvent(at) => messages.events[at].1 = late,
            Self::SlowRequest(route) => messages.routes[route][0].delay = late,
        }
    }
}

/// The sender of the next request gets no reply, and notices sooner or later.
fn lose_request(messages: &mut Messages, route: usize) {
    let request = messages.routes[route].pop_front().unwrap();
    let delay = Some(request.sent_at + LATE);
    messages.responses.push(Response { request, reply: None, delay });
}
