//! A process: its callers, their queue, its driver, and its messages to and from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::bounds::{Bounds, CLAIM, HAND_OFF};
use super::caller::{Attention, Caller};
use super::environment::{self, ModelEnvironment, News};
use super::messages::{Answer, Channel, Messages, Reply, Request, RequestKind, Route, Sender};
use super::rules::Breach;
use super::{KEY, chance, silence};
use crate::backend::{Lock, Renewal, Renewed};
use crate::options::{LockKind, Release as ReleaseMode};
use crate::protocol::contender::Pace;
use crate::protocol::hold::{Granted, Step};
use crate::protocol::releases::{Release, Releases};
use crate::protocol::waiters::{Command, Waiters, Wakers};
use crate::util::clock::Timestamp;

#[derive(Clone, Debug, Hash)]
pub(super) struct Process {
    pub(super) index: usize,
    pub(super) life: Life,
    pub(super) callers: Vec<Caller>,
    pub(super) kinds: &'static [LockKind],
    /// For each caller, the contender of the other process that was next in line when it came.
    pub(super) came_behind: Vec<Option<Arc<str>>>,
    pub(super) waiters: Waiters<ModelEnvironment>,
    pub(super) releases: Releases<Channel>,
    pub(super) messages: Messages,
    pub(super) body: Duration,
    pub(super) wait: Option<Duration>,
    pub(super) release: ReleaseMode,
    /// Owners that must not be used any more: a release was sent for them, or is owed.
    given_up: BTreeSet<Arc<str>>,
    pub(super) breach: Option<Breach>,
    /// By owner, how often a lock went from one waiter here to the next.
    pub(super) passed_on: BTreeMap<Arc<str>, u32>,
    /// Whether a caller got a place together with that of the contender.
    pub(super) brought_along: bool,
    /// Whether a waiter was woken while one that came before it slept on.
    pub(super) overtook: bool,
    /// Whether a caller sent a postponed release in front of its own request.
    pub(super) took_postponed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Life {
    Dead,
    /// Suspended, at most until this time.
    Frozen(Timestamp),
    Running,
}

impl Process {
    pub(super) fn new(index: usize, bounds: &Bounds) -> Self {
        let pace = Pace { companions: bounds.companions, ..Pace::new(CLAIM) };
        Self {
            index,
            life: Life::Running,
            callers: vec![Caller::Away; bounds.callers[index]],
            kinds: bounds.kinds[index],
            came_behind: vec![None; bounds.callers[index]],
            waiters: Waiters::new(ModelEnvironment::new(index), pace, HAND_OFF),
            releases: Releases::new(),
            messages: Messages::default(),
            body: bounds.body,
            wait: bounds.wait,
            release: bounds.release,
            given_up: BTreeSet::new(),
            breach: None,
            passed_on: BTreeMap::new(),
            brought_along: false,
            overtook: false,
            took_postponed: false,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.life == Life::Running
    }

    pub(super) fn now(&self) -> Timestamp {
        self.waiters.environment().now
    }

    pub(super) fn set_now(&mut self, now: Timestamp) {
        self.waiters.environment_mut().now = now;
    }

    /// Kills the process, which loses all its state.
    pub(super) fn die(&mut self, bounds: &Bounds) {
        let messages = std::mem::take(&mut self.messages);
        *self = Self::new(self.index, bounds);
        self.life = Life::Dead;
        self.callers.fill(Caller::Gone);
        // Requests already sent still take effect.
        self.messages = Messages { answers: Vec::new(), news: Vec::new(), ..messages };
    }

    /// One turn of the driver: sends what is due.
    pub(super) fn drive(&mut self) {
        let now = self.now();
        self.watch(now);
        let (mut commands, mut due) = (Vec::new(), Vec::new());
        self.waiters.step(now, &mut commands);
        self.releases.step(now, &mut due);
        commands.into_iter().for_each(|command| self.carry_out(command));
        for release in due {
            let from = Sender::Driver(release.id);
            match release.channel {
                None => self.send(Route::Driver, from, release.lock, RequestKind::Release),
                Some(open) if open == self.messages.channel => {
                    self.send(Route::Callers, from, release.lock, RequestKind::Release);
                }
                Some(_) => self.releases.answered(release.id, &Err(silence()), now, chance()),
            }
        }
    }

    /// Takes the driver's turns that are due.
    pub(super) fn drive_now(&mut self) {
        while self.is_running() && self.next_due() <= self.now() {
            self.drive();
            self.note_woken();
        }
    }

    /// When the driver's next turn is due.
    pub(super) fn next_due(&self) -> Timestamp {
        let watched = self.holdings().filter(|holding| holding.watched);
        let due = watched.map(|holding| match holding.hold.clone().step(self.now()) {
            Step::Wait(until) => until,
            Step::End(_) | Step::Renew => Timestamp::ZERO,
        });
        due.min()
            .unwrap_or(Timestamp::NEVER)
            .min(self.waiters.next_due())
            .min(self.releases.next_due())
    }

    /// An answer arrives.
    pub(super) fn hear_answer(&mut self, answer: Answer) {
        let Answer {
            request: Request { from, lock, kind, companions, sent_at, .. }, reply, ..
        } = answer;
        match from {
            Sender::Driver(id) => {
                let released = match &reply {
                    Some(Reply::Released(released)) => Ok(released.clone()),
                    _ => Err(silence()),
                };
                self.releases.answered(id, &released, self.now(), chance());
                self.note_release(reply.as_ref());
                self.try_again();
            }
            Sender::Contender => self.contender_answered(&lock, kind, companions, sent_at, reply),
            Sender::Direct(caller) => self.tried(caller, reply.as_ref()),
            Sender::Background(id) => {
                let released = match &reply {
                    Some(Reply::Released(released)) => Ok(released.clone()),
                    _ => Err(silence()),
                };
                self.releases.answered_directly(id, &released, self.now());
                self.note_release(reply.as_ref());
                self.try_again();
            }
            Sender::Extension(caller) => self.extended(caller, reply.as_ref(), sent_at),
            Sender::Leaving(caller) => self.leave(caller, reply.as_ref()),
            Sender::Settling(caller) => self.settled(caller, reply.as_ref(), sent_at),
            Sender::Watchdog(caller) => self.renewed(caller, kind, sent_at, reply.as_ref()),
        }
    }

    /// A message arrives.
    pub(super) fn hear_news(&mut self, news: &News) {
        match news.claim {
            None => self.waiters.granted(KEY, &news.owner),
            Some(claim) => self.waiters.next_in_line(KEY, &news.owner, claim),
        }
    }

    /// Marks the callers that the last action woke.
    pub(super) fn note_woken(&mut self) {
        self.waiters.take_wakers().into_iter().for_each(Wakers::wake);
        let mut one_sleeps = false;
        for (caller, woken) in self.callers.iter_mut().zip(environment::take_woken()) {
            let Caller::Waiting { attention: attention @ Attention::Asleep, .. } = caller else {
                continue;
            };
            if woken {
                *attention = Attention::Woken;
                self.overtook |= one_sleeps;
            } else {
                one_sleeps = true;
            }
        }
    }

    /// Sends a request.
    pub(super) fn send(&mut self, route: Route, from: Sender, lock: Lock, kind: RequestKind) {
        if kind != RequestKind::Release && self.given_up.contains(&lock.owner) {
            self.breach = Some(Breach::UsedAfterRelease);
        }
        let sent_at = self.now();
        let request = Request { from, lock, kind, companions: Vec::new(), sent_at, delay: None };
        self.messages.routes[route as usize].push_back(request);
    }

    /// From now on the owner of `lock` must not be used.
    pub(super) fn give_up(&mut self, lock: &Lock) {
        self.given_up.insert(lock.owner.clone());
    }

    pub(super) fn has_given_up(&self, owner: &str) -> bool {
        self.given_up.contains(owner)
    }

    /// A hold begins.
    pub(super) fn note_hold(&mut self, lock: &Lock) {
        if self.given_up.contains(&lock.owner) {
            self.breach = Some(Breach::HeldAfterRelease);
        }
    }

    /// Whether this process will use the lock of `owner`, release it, or learn of it from a reply.
    pub(super) fn answers_for(&self, owner: &str) -> bool {
        let mut locks = self.callers.iter().filter_map(Caller::lock);
        locks.any(|lock| *lock.owner == *owner)
            || self.waiters.owners(KEY).iter().any(|known| **known == *owner)
            || self.releases.owes(owner)
            || self.messages.carries(owner)
    }

    pub(super) fn holdings(&self) -> impl Iterator<Item = &super::caller::Holding> {
        self.callers.iter().filter_map(|caller| match caller {
            Caller::Holding(holding) => Some(holding),
            _ => None,
        })
    }

    /// The watchdog's turn.
    fn watch(&mut self, now: Timestamp) {
        for at in 0..self.callers.len() {
            let Caller::Holding(holding) = &mut self.callers[at] else { continue };
            if !holding.watched {
                continue;
            }
            let lock = holding.lock.clone();
            match holding.hold.step(now) {
                Step::End(_) => {
                    holding.lose();
                    self.waiters.hold_ended(&lock);
                }
                Step::Renew => {
                    let kind = match holding.hold.next_renewal(now) {
                        None => continue,
                        Some((lease, false)) => RequestKind::Renew(lease),
                        Some((lease, true)) => RequestKind::Shorten(lease),
                    };
                    self.send(Route::Driver, Sender::Watchdog(at), lock, kind);
                }
                Step::Wait(_) => {}
            }
        }
    }

    /// Handles the outcome of a renewal by the watchdog.
    fn renewed(
        &mut self,
        caller: usize,
        kind: RequestKind,
        sent_at: Timestamp,
        reply: Option<&Reply>,
    ) {
        let now = self.now();
        let (RequestKind::Renew(lease) | RequestKind::Shorten(lease)) = kind else { return };
        let Caller::Holding(holding) = &mut self.callers[caller] else { return };
        if !holding.watched {
            return;
        }
        match reply {
            Some(Reply::Renewed(renewed)) if renewed.is_renewed() => {
                holding.hold.answered(now);
                holding.hold.renewed(sent_at, lease);
                if *renewed == Renewed::RenewedForLonger {
                    holding.hold.lasts_too_long(lease, now);
                }
            }
            Some(_) => {
                holding.lose();
                let lock = holding.lock.clone();
                self.waiters.hold_ended(&lock);
            }
            None => holding.hold.failed(now),
        }
    }

    fn contender_answered(
        &mut self,
        lock: &Lock,
        kind: RequestKind,
        companions: Vec<Renewal>,
        sent_at: Timestamp,
        reply: Option<Reply>,
    ) {
        match (kind, reply) {
            (RequestKind::Contend(lease), Some(Reply::Contended(reply))) => {
                self.waiters.contended(lock, Ok(reply), Granted::new(sent_at, lease));
            }
            (RequestKind::Contend(lease), _) => {
                self.waiters.contended(lock, Err(silence()), Granted::new(sent_at, lease));
            }
            (RequestKind::Renew(lease), Some(Reply::Confirmed(renewed, admitted))) => {
                self.brought_along |= admitted > 0;
                let reply = Ok((renewed, admitted));
                self.waiters.confirmed(lock, companions, reply, Granted::new(sent_at, lease));
            }
            (RequestKind::Renew(lease), _) => {
                self.waiters.confirmed(
                    lock,
                    companions,
                    Err(silence()),
                    Granted::new(sent_at, lease),
                );
            }
            (_, _) => unreachable!("a contender sends no such thing"),
        }
    }

    fn carry_out(&mut self, command: Command) {
        match command {
            Command::Confirm { lock, lease, companions } => {
                self.send(Route::Driver, Sender::Contender, lock, RequestKind::Renew(lease));
                let sent = self.messages.routes[Route::Driver as usize].back_mut().unwrap();
                sent.companions = companions;
            }
            Command::Contend { lock, lease } => {
                self.send(Route::Driver, Sender::Contender, lock, RequestKind::Contend(lease));
            }
            Command::GiveUp { lock, lease, leftovers } => {
                self.give_up(&lock);
                if let Some(release) = Release::of_leftovers(lock, lease, leftovers, self.now()) {
                    self.releases.add(release);
                }
            }
        }
    }
}
