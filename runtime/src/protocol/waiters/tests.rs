use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

use super::context::PATIENCE_WITH_A_TRY;
use super::*;
use crate::backend::Contended;
use crate::protocol::contender::Leftovers;
use crate::util::backoff::Chance;

const LEASE: Duration = Duration::from_secs(3);
const CLAIM: Duration = Duration::from_millis(500);
const SETTINGS: WaitSettings = WaitSettings {
    now: Timestamp::ZERO,
    lease: LEASE,
    until: Some(Timestamp::NEVER),
    max_waiters: 1,
};
const HAND_OFF: HandOff = HandOff { passes: 3, within: LEASE };

/// An environment whose time the test sets.
#[derive(Debug)]
struct TestEnvironment {
    now: Timestamp,
    owners: usize,
}

impl Environment for TestEnvironment {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn roll(&self) -> Chance {
        Chance::fixed(0.0)
    }

    fn new_owner(&mut self) -> Arc<str> {
        self.owners += 1;
        format!("test/{}", self.owners).into()
    }
}

/// Polls at the time of the environment.
fn poll(
    waiters: &mut Waiters<TestEnvironment>,
    queue: &QueueId,
    ticket: Ticket,
    waker: &Waker,
) -> Poll<Result<(Lock, Granted), WaitError>> {
    let now = waiters.context.environment.now;
    waiters.poll(queue, ticket, now, waker)
}

#[derive(Default)]
struct CountingWaker(AtomicUsize);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn waiter_that_looks_just_after_its_offer_ended_is_told_to_look_again() {
    let mut waiters = waiters();
    let lock = Lock::new("stock:lock:7".into(), "test/first".into());
    assert!(matches!(
        waiters.enter(&QueueId::of(&lock), SETTINGS, Waker::noop()),
        Admission::Try(_)
    ));
    waiters.tried(&QueueId::of(&lock), Some((Arc::clone(&lock.owner), Timestamp::ZERO)));
    let Admission::Wait(ticket, _) = waiters.enter(&QueueId::of(&lock), SETTINGS, Waker::noop())
    else {
        panic!("no queue")
    };
    let wakes = Arc::new(CountingWaker::default());
    let waker = Arc::clone(&wakes).into();
    assert!(poll(&mut waiters, &QueueId::of(&lock), ticket, &waker).is_pending());
    assert!(waiters.pass_on(&lock, Granted::new(Timestamp::ZERO, LEASE), Timestamp::ZERO));

    waiters.context.environment.now = Timestamp::ZERO + CLAIM;
    assert!(poll(&mut waiters, &QueueId::of(&lock), ticket, &waker).is_pending());
    waiters.take_wakers().into_iter().for_each(Wakers::wake);
    let woken_before = wakes.0.load(Ordering::Relaxed);
    let mut commands = Vec::new();
    waiters.step(Timestamp::ZERO + CLAIM, &mut commands);
    waiters.take_wakers().into_iter().for_each(Wakers::wake);

    let given_back = |command: &_| matches!(command, Command::GiveUp { lock: l, .. } if *l == lock);
    assert!(commands.iter().any(given_back), "{commands:?}");
    assert!(wakes.0.load(Ordering::Relaxed) > woken_before, "it would wait for nothing");
}

#[test]
fn late_grant_does_not_replace_an_offer_that_reaches_further() {
    let mut waiters = waiters();
    let key: Arc<str> = "stock:lock:7".into();
    let queue = QueueId::of_key(Arc::clone(&key));
    let passed_on = Lock::new(Arc::clone(&key), "test/first".into());
    assert!(matches!(waiters.enter(&queue, SETTINGS, Waker::noop()), Admission::Try(_)));
    let Admission::Wait(ticket, _) = waiters.enter(&queue, SETTINGS, Waker::noop()) else {
        panic!("no queue")
    };
    assert!(poll(&mut waiters, &queue, ticket, Waker::noop()).is_pending());
    let sent_at = Timestamp::ZERO + PATIENCE_WITH_A_TRY;
    waiters.context.environment.now = sent_at;
    let mut commands = Vec::new();
    waiters.step(sent_at, &mut commands);
    let Some(Command::Contend { lock: late, .. }) = commands.pop() else { panic!("no contender") };
    let now = sent_at + LEASE / 2;
    waiters.context.environment.now = now;
    waiters.tried(&queue, Some((Arc::clone(&passed_on.owner), now)));
    assert!(waiters.pass_on(&passed_on, Granted::new(now, LEASE), now));

    waiters.contended(&late, Ok(Contended::Granted), Granted::new(sent_at, LEASE));
    waiters.step(now, &mut commands);

    let given_back = |command: &_| matches!(command, Command::GiveUp { lock, .. } if *lock == late);
    assert!(commands.iter().any(given_back), "{commands:?}");
    let taken = poll(&mut waiters, &queue, ticket, Waker::noop());
    assert!(matches!(taken, Poll::Ready(Ok((lock, _))) if lock == passed_on));
}

fn waiters() -> Waiters<TestEnvironment> {
    Waiters::new(TestEnvironment { now: Timestamp::ZERO, owners: 0 }, Pace::new(CLAIM), HAND_OFF)
}

#[test]
fn contend_that_nobody_wants_any_more_is_not_sent() {
    let mut waiters = waiters();
    let key: Arc<str> = "stock:lock:7".into();
    let queue = QueueId::of_key(Arc::clone(&key));
    let Admission::Try(first) = waiters.enter(&queue, SETTINGS, Waker::noop()) else {
        panic!("not idle")
    };
    let held = (Some("theirs".into()), None);
    assert!(waiters.queue_up(&queue, first, (LEASE, Timestamp::NEVER), "ours".into(), held));
    let mut commands = Vec::new();
    waiters.step(Timestamp::ZERO, &mut commands);
    let Some(Command::Contend { lock, .. }) = commands.pop() else { panic!("no contender") };
    assert!(!waiters.withdraw(&lock));

    waiters.leave(&queue, first);

    assert!(waiters.withdraw(&lock));
    waiters.step(Timestamp::ZERO, &mut commands);
    let untold =
        |command: &_| matches!(command, Command::GiveUp { leftovers: Leftovers::None, .. });
    assert!(commands.iter().all(untold), "{commands:?}");
    assert!(waiters.is_quiet());
}
