//! The faults that the checker injects, once or twice in a run, at any point.

use super::bounds::{Bounds, FROZEN, Faults, LATE, STRAY};
use super::messages::{Answer, Messages, Route};
use super::process::{Life, Process};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process dies and loses all its state.
    Die,
    /// A message arrives twice, the second time late.
    DoubleNews(usize),
    /// The process is suspended, possibly for longer than a lease.
    Freeze,
    /// The store executes a request, but the reply is lost.
    LoseAnswer(usize),
    /// The channel is lost with all its requests, but the first of them still takes effect late.
    LoseChannel(usize),
    LoseNews(usize),
    /// A request never reaches the store.
    LoseRequest(usize),
    SlowAnswer(usize),
    SlowNews(usize),
    /// A request is delayed, and holds up the requests behind it.
    SlowRequest(usize),
}

impl Fault {
    /// The faults of the given kind that can hit `process` now.
    pub(super) fn all(process: &Process, faults: Faults) -> impl Iterator<Item = Self> {
        let is_wake_up = |fault: &Self| matches!(fault, Self::Die | Self::LoseNews(_));
        Self::any(process).filter(move |fault| faults == Faults::Any || is_wake_up(fault))
    }

    fn any(process: &Process) -> impl Iterator<Item = Self> {
        let Messages { routes, answers, news, .. } = &process.messages;
        let in_time =
            |route: &usize| routes[*route].front().is_some_and(|head| head.delay.is_none());
        let routes = (0..routes.len()).filter(in_time);
        let answers = (0..answers.len()).filter(|at| answers[*at].delay.is_none());
        let news = (0..news.len()).filter(|at| news[*at].1.is_none());
        [Self::Die, Self::Freeze]
            .into_iter()
            .chain(routes.flat_map(|route| {
                [Self::LoseChannel(route), Self::LoseRequest(route), Self::SlowRequest(route)]
            }))
            .chain(answers.flat_map(|at| [Self::LoseAnswer(at), Self::SlowAnswer(at)]))
            .chain(
                news.flat_map(|at| [Self::DoubleNews(at), Self::LoseNews(at), Self::SlowNews(at)]),
            )
    }

    /// Injects the fault.
    pub(super) fn strike(self, process: &mut Process, bounds: &Bounds) {
        let now = process.now();
        let late = Some(now + LATE);
        let messages = &mut process.messages;
        match self {
            Self::Die => process.die(bounds),
            Self::DoubleNews(at) => {
                let news = messages.news[at].0.clone();
                messages.news.push((news, late));
            }
            Self::Freeze => process.life = Life::Frozen(now + FROZEN),
            Self::LoseAnswer(at) => {
                messages.answers[at].reply = None;
                messages.answers[at].delay = late;
            }
            Self::LoseChannel(route) => {
                let mut stray = messages.routes[route][0].clone();
                stray.delay = Some(now + STRAY);
                messages.strays.push(stray);
                while !messages.routes[route].is_empty() {
                    give_up_on(messages, route);
                }
                if route == Route::Callers as usize {
                    messages.channel += 1;
                }
            }
            Self::LoseNews(at) => drop(messages.news.remove(at)),
            Self::LoseRequest(route) => give_up_on(messages, route),
            Self::SlowAnswer(at) => messages.answers[at].delay = late,
            Self::SlowNews(at) => messages.news[at].1 = late,
            Self::SlowRequest(route) => messages.routes[route][0].delay = late,
        }

        /// The sender of the next request gets no answer, and notices sooner or later.
        fn give_up_on(messages: &mut Messages, route: usize) {
            let request = messages.routes[route].pop_front().unwrap();
            let delay = Some(request.sent_at + LATE);
            messages.answers.push(Answer { request, reply: None, delay });
        }
    }
}
