//! A witness outside the store: locked bodies in any process report their activity to it, and it
//! works out afterwards how many ran at once.
//!
//! All times come from one clock that the processes of a machine share. A body reports (ticks) from
//! inside its polls. Each tick carries the lock's local deadline and the start of that poll of the
//! locked call, taken before the library checked the lock. This separates the faults that a lock
//! must prevent from those that no lock can:
//!
//! - a tick after a later body has started is an **overlap**, and so is any tick from a poll that
//!   began after the local deadline;
//! - a tick of the first kind is counted separately if the process was frozen within its poll. No
//!   lock can prevent it; a fenced storage refuses its write;
//! - a body whose process was frozen past the deadline before its first tick had started before the
//!   freeze. It is the late one, not the rightful holder that started meanwhile.

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt::Write as _;
use std::future::Future;
use std::io::{BufRead, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};

use distlock::HeldLock;
use rustix::time::{ClockId, clock_gettime};

/// Collects what bodies report, until it is dropped.
#[derive(Debug)]
pub struct Witness {
    address: SocketAddr,
    seen: Arc<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    state: Mutex<State>,
    more: Condvar,
}

#[derive(Debug, Default)]
struct State {
    bodies: HashMap<(u32, u64), Body>,
    words: Vec<String>,
    frozen: HashMap<u32, Vec<(u64, u64)>>,
}

#[derive(Clone, Debug)]
struct Body {
    process: u32,
    entered_at: u64,
    fence: u64,
    ticks: Vec<Tick>,
    left_at: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Tick {
    poll_began_at: u64,
    deadline: u64,
    sent_at: u64,
}

/// The witness's verdict on all reports.
#[derive(Debug, Default)]
pub struct Testimony {
    pub bodies: usize,
    /// Bodies that came to their end.
    pub completed: usize,
    /// The most bodies that ran at once, ignoring ticks from frozen polls.
    pub most_at_once: usize,
    /// A description of each overlap. Must be empty.
    pub overlaps: Vec<String>,
    /// Ticks from inside a poll in which the process was frozen, after a later body had started.
    pub frozen_ticks: usize,
    /// Writes with a token lower than one seen before, which a fenced storage refuses.
    pub refused_writes: usize,
    /// The `refused_writes` that were not made in a frozen poll.
    pub refused_writes_in_time: usize,
}

impl Witness {
    pub fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("a socket");
        let seen = Arc::new(Seen::default());
        let weak = Arc::downgrade(&seen);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let Some(seen) = weak.upgrade() else { return };
                let Ok(stream) = stream else { return };
                thread::spawn(move || {
                    for line in BufReader::new(stream).lines().map_while(Result::ok) {
                        seen.note(&line);
                    }
                });
            }
        });
        Self { address, seen }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs `work`, which freezes `process`, records that interval as frozen, then calls `resume`.
    pub fn frozen<T>(&self, process: u32, work: impl FnOnce() -> T, resume: impl FnOnce()) -> T {
        let start = now();
        let result = work();
        self.seen.state().frozen.entry(process).or_default().push((start, now()));
        resume();
        result
    }

    /// Waits until somebody has said `word`, by [`Reporter::say`].
    pub fn wait_for_word(&self, word: &str) {
        self.wait(word, |state| state.words.iter().any(|said| said == word));
    }

    /// How often `word` was said.
    pub fn count_of(&self, word: &str) -> usize {
        self.seen.state().words.iter().filter(|said| *said == word).count()
    }

    /// Waits until `count` bodies of `process` have started.
    pub fn wait_for_body(&self, process: u32, count: usize) {
        self.wait(&format!("body {count} of process {process}"), |state| {
            state.bodies_of(process) >= count
        });
    }

    /// Waits until `process` has started `count` more bodies than it has so far.
    pub fn wait_for_more_bodies(&self, process: u32, count: usize) {
        let so_far = self.seen.state().bodies_of(process);
        self.wait_for_body(process, so_far + count);
    }

    /// Waits for a tick that `process` sends from now on.
    pub fn wait_for_next_tick(&self, process: u32) {
        let start = now();
        self.wait(&format!("a tick of process {process}"), |state| {
            let bodies = state.bodies.values().filter(|body| body.process == process);
            bodies.flat_map(|body| &body.ticks).any(|tick| tick.sent_at > start)
        });
    }

    fn wait(&self, what: &str, is_there: impl Fn(&State) -> bool) {
        let start = Instant::now();
        let mut state = self.seen.state();
        while !is_there(&state) {
            let left = LIMIT.checked_sub(start.elapsed());
            let left = left.unwrap_or_else(|| panic!("not within {LIMIT:?}: {what}; {state:?}"));
            state = self.seen.more.wait_timeout(state, left).expect("not poisoned").0;
        }
    }

    /// Judges all that was reported.
    pub fn testimony(&self) -> Testimony {
        // Give the reader threads a moment to process the reports that were already sent.
        thread::sleep(Duration::from_millis(50));
        self.seen.state().judge()
    }
}

impl Seen {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    fn note(&self, line: &str) {
        self.state().note(line);
        self.more.notify_all();
    }
}

impl State {
    /// The number of bodies of `process` that have ticked.
    fn bodies_of(&self, process: u32) -> usize {
        self.bodies
            .values()
            .filter(|body| body.process == process && !body.ticks.is_empty())
            .count()
    }

    fn note(&mut self, line: &str) {
        let (kind, rest) = line.split_once(' ').expect("a report");
        if kind == "say" {
            self.words.push(rest.to_owned());
            return;
        }
        let numbers: Vec<u64> =
            rest.split(' ').map(|number| number.parse().expect("a number")).collect();
        let [process, body, fence, poll_began_at, deadline, sent_at] = numbers[..] else {
            panic!("not a report: {line}")
        };
        let process = u32::try_from(process).expect("a process id");
        let body = self.bodies.entry((process, body)).or_insert(Body {
            process,
            entered_at: sent_at,
            fence,
            ticks: Vec::new(),
            left_at: None,
        });
        body.ticks.push(Tick { poll_began_at, deadline, sent_at });
        if kind == "leave" {
            body.left_at = Some(sent_at);
        }
    }

    fn was_frozen_in(&self, process: u32, tick: &Tick) -> bool {
        self.frozen
            .get(&process)
            .into_iter()
            .flatten()
            .any(|(start, end)| tick.poll_began_at < *end && tick.sent_at > *start)
    }

    /// Whether the first tick was held up by a freeze until the lock had ended.
    fn began_frozen(&self, body: &Body) -> bool {
        let first = &body.ticks[0];
        self.was_frozen_in(body.process, first) && first.sent_at >= first.deadline
    }

    fn judge(&self) -> Testimony {
        let mut seen = Testimony { bodies: self.bodies.len(), ..Testimony::default() };
        let mut bodies: Vec<_> = self.bodies.values().collect();
        bodies.sort_by_key(|body| {
            if self.began_frozen(body) { body.ticks[0].poll_began_at } else { body.entered_at }
        });
        seen.completed = bodies.iter().filter(|body| body.left_at.is_some()).count();
        for (index, body) in bodies.iter().enumerate() {
            for tick in &body.ticks {
                let frozen = self.was_frozen_in(body.process, tick);
                if tick.poll_began_at > tick.deadline {
                    seen.overlaps.push(format!(
                        "process {} polled {} us after its deadline",
                        body.process,
                        tick.poll_began_at - tick.deadline
                    ));
                }
                let mut others = bodies[index + 1..].iter().filter(|it| !self.began_frozen(it));
                let later = others.find(|other| other.entered_at < tick.sent_at);
                match later {
                    Some(_) if frozen => seen.frozen_ticks += 1,
                    Some(other) => seen.overlaps.push(self.describe(body, tick, other)),
                    None => {}
                }
            }
        }
        self.count_at_once(&bodies, &mut seen);
        self.count_refused(&bodies, &mut seen);
        seen
    }

    /// Describes an overlap, with details for debugging. All times are relative to the tick.
    fn describe(&self, body: &Body, tick: &Tick, other: &Body) -> String {
        let before = |time: u64| i128::from(tick.sent_at) - i128::from(time);
        let freezes = self.frozen.get(&body.process).into_iter().flatten();
        let freezes: Vec<_> = freezes.map(|(start, end)| (before(*start), before(*end))).collect();
        format!(
            "process {} ticked {} us after process {} entered; token {}, other one {}; us before the tick: entered \
             {}, poll began {}, deadline {}, frozen {freezes:?}",
            body.process,
            before(other.entered_at),
            other.process,
            body.fence,
            other.fence,
            before(body.entered_at),
            before(tick.poll_began_at),
            before(tick.deadline),
        )
    }

    fn count_at_once(&self, bodies: &[&Body], seen: &mut Testimony) {
        let mut changes = Vec::new();
        for body in bodies {
            let in_time = body.ticks.iter().filter(|tick| !self.was_frozen_in(body.process, tick));
            let last = in_time.map(|tick| tick.sent_at).max();
            if last.is_none() && self.began_frozen(body) {
                continue;
            }
            let last = last.unwrap_or(body.entered_at);
            changes.push((body.entered_at, 1));
            // A body counts as running up to and including its last tick.
            changes.push((last + 1, -1));
        }
        changes.sort_unstable();
        let mut now = 0_i64;
        for (_, change) in changes {
            now += change;
            seen.most_at_once = seen.most_at_once.max(usize::try_from(now).unwrap_or(0));
        }
    }

    fn count_refused(&self, bodies: &[&Body], seen: &mut Testimony) {
        let mut writes: Vec<_> = bodies
            .iter()
            .flat_map(|body| body.ticks.iter().map(move |tick| (tick.sent_at, *body, tick)))
            .collect();
        writes.sort_by_key(|(sent_at, ..)| *sent_at);
        let mut highest = 0;
        for (_, body, tick) in writes {
            if body.fence < highest {
                seen.refused_writes += 1;
                let in_time = !self.was_frozen_in(body.process, tick);
                seen.refused_writes_in_time += usize::from(in_time);
            }
            highest = highest.max(body.fence);
        }
    }
}

thread_local! {
    /// When the present poll of a [`Call`] began; zero outside of one.
    static CALL_POLLED_AT: Cell<u64> = const { Cell::new(0) };
}

/// How many bodies of this process have reported.
static BODIES: AtomicU64 = AtomicU64::new(0);

/// A process's connection to the witness.
#[derive(Clone, Debug)]
pub struct Reporter(Arc<Mutex<TcpStream>>);

/// Sends the reports of one body.
#[derive(Clone, Debug)]
pub struct BodyReporter {
    reporter: Reporter,
    body: u64,
    fence: u64,
    poll: Arc<Mutex<BodyPoll>>,
}

/// The present poll of a body.
#[derive(Debug)]
struct BodyPoll {
    began_at: u64,
    /// The last known deadline of the lock.
    deadline: u64,
}

impl Reporter {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the witness listens");
        stream.set_nodelay(true).expect("a socket");
        Self(Arc::new(Mutex::new(stream)))
    }

    /// Says a word for the test to wait for.
    pub fn say(&self, word: &str) {
        self.send(&format!("say {word}\n"));
    }

    /// Wraps a locked call to record when each of its polls begins. Otherwise a poll is timed from
    /// when it reaches the body, and seems to begin too late if the process is frozen between the
    /// library's check of the lock and the body.
    pub fn call<F: Future>(call: F) -> impl Future<Output = F::Output> {
        Call(Box::pin(call))
    }

    /// Runs `work` as a body, reporting a first tick when it starts and `leave` when it ends.
    pub async fn body<F: Future>(
        &self,
        held: HeldLock,
        work: impl FnOnce(BodyReporter) -> F,
    ) -> F::Output {
        let fence = held.fencing_token().await.map_or(0, distlock::FencingToken::get);
        let poll = Arc::new(Mutex::new(BodyPoll { began_at: 0, deadline: u64::MAX }));
        // Use a counter as the id: two bodies of a process may begin in the same microsecond.
        let body = BODIES.fetch_add(1, Ordering::Relaxed);
        let reporter =
            BodyReporter { reporter: self.clone(), body, fence, poll: Arc::clone(&poll) };
        let last = reporter.clone();
        let body = Box::pin(async move {
            reporter.tick();
            let output = work(reporter).await;
            last.report("leave");
            output
        });
        Polled { body, held, poll }.await
    }

    fn send(&self, line: &str) {
        // The witness may have gone with its test.
        let _ = self.0.lock().expect("not poisoned").write_all(line.as_bytes());
    }
}

impl BodyReporter {
    /// Reports that the body is running. Also counts as a write to a fenced storage.
    pub fn tick(&self) {
        self.report("tick");
    }

    fn report(&self, kind: &str) {
        let BodyPoll { began_at: poll_began_at, deadline } =
            *self.poll.lock().expect("not poisoned");
        let (process, body, fence) = (std::process::id(), self.body, self.fence);
        let mut line = String::new();
        let sent_at = now();
        writeln!(line, "{kind} {process} {body} {fence} {poll_began_at} {deadline} {sent_at}")
            .expect("a string");
        self.reporter.send(&line);
    }
}

/// See [`Reporter::call`].
struct Call<F>(Pin<Box<F>>);

impl<F: Future> Future for Call<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        CALL_POLLED_AT.set(now());
        let polled = self.0.as_mut().poll(cx);
        CALL_POLLED_AT.set(0);
        polled
    }
}

/// Notes when each poll began, and the deadline as it was then.
struct Polled<F> {
    body: Pin<Box<F>>,
    held: HeldLock,
    poll: Arc<Mutex<BodyPoll>>,
}

impl<F: Future> Future for Polled<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let now = now();
        let remaining = u64::try_from(self.held.remaining().as_micros()).expect("not that long");
        let mut poll = self.poll.lock().expect("not poisoned");
        poll.began_at = Some(CALL_POLLED_AT.get()).filter(|at| *at > 0).unwrap_or(now);
        // A lock that has ended before the first poll has this moment as its deadline.
        if remaining > 0 || poll.deadline == u64::MAX {
            poll.deadline = now + remaining;
        }
        drop(poll);
        self.body.as_mut().poll(cx)
    }
}

/// Microseconds of the clock that all processes share.
fn now() -> u64 {
    #[cfg(target_os = "linux")]
    let time = clock_gettime(ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    let time = clock_gettime(ClockId::Monotonic);
    u64::try_from(time.tv_sec).expect("after boot") * 1_000_000
        + u64::try_from(time.tv_nsec).expect("positive") / 1_000
}

const LIMIT: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(lines: &[&str], frozen: &[(u32, u64, u64)]) -> Testimony {
        let mut state = State::default();
        for (process, start, end) in frozen {
            state.frozen.entry(*process).or_default().push((*start, *end));
        }
        lines.iter().for_each(|line| state.note(line));
        state.judge()
    }

    #[test]
    fn consecutive_critical_sections_do_not_overlap() {
        let seen = judged(
            &[
                "tick 1 1 5 100 900 110",
                "leave 1 1 5 100 900 120",
                "tick 2 1 6 130 900 140",
                "leave 2 1 6 130 900 150",
            ],
            &[],
        );
        assert_eq!((seen.bodies, seen.completed, seen.most_at_once), (2, 2, 1));
        assert!(seen.overlaps.is_empty(), "{seen:?}");
    }

    #[test]
    fn tick_after_the_next_enter_is_an_overlap() {
        let lines = ["tick 1 1 5 100 900 110", "tick 2 1 6 130 900 140", "tick 1 1 5 150 900 160"];
        let seen = judged(&lines, &[]);
        assert_eq!((seen.overlaps.len(), seen.most_at_once), (1, 2));
        assert_eq!((seen.refused_writes, seen.refused_writes_in_time), (1, 1));
    }

    #[test]
    fn tick_of_a_frozen_poll_is_counted_apart() {
        let lines =
            ["tick 1 1 5 100 900 110", "tick 2 1 6 1130 1900 1140", "tick 1 1 5 100 900 1160"];
        let seen = judged(&lines, &[(1, 120, 1150)]);
        assert!(seen.overlaps.is_empty(), "{seen:?}");
        assert_eq!((seen.frozen_ticks, seen.most_at_once), (1, 1));
        assert_eq!((seen.refused_writes, seen.refused_writes_in_time), (1, 0));
    }

    #[test]
    fn locked_function_frozen_before_its_first_tick_is_the_late_one_and_may_not_be_polled_again() {
        let mut lines = vec![
            "tick 2 1 6 1000 1900 1010",
            "tick 1 1 5 100 900 1160",
            "tick 2 1 6 1170 1900 1180",
        ];
        let seen = judged(&lines, &[(1, 120, 1150)]);
        assert!(seen.overlaps.is_empty(), "{seen:?}");
        assert_eq!((seen.frozen_ticks, seen.most_at_once), (1, 1));

        lines.push("tick 1 1 5 1165 900 1175");
        let seen = judged(&lines, &[(1, 120, 1150)]);
        assert_eq!((seen.overlaps.len(), seen.most_at_once), (2, 2), "{seen:?}");
    }

    #[test]
    fn poll_begun_after_the_deadline_is_an_overlap_even_alone() {
        let seen = judged(&["tick 1 1 5 1000 900 1110"], &[(1, 120, 1150)]);
        assert_eq!(seen.overlaps.len(), 1);
    }
}
