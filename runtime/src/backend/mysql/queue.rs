//! The steps that wait to be sent, and which of them go into the next message.
//!
//! A step that finds a row locked is tried again after a pause. Meanwhile the steps on other keys
//! pass it, and those on its keys stay behind it.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::reply::Reply;
use super::step::Step;

#[derive(Default)]
pub(super) struct Queue(VecDeque<Asked>);

/// A step, and where to send its reply.
pub(super) struct Asked {
    pub(super) step: Arc<Step>,
    pub(super) reply: Arc<Reply>,
    /// For how long locked rows may hold it up.
    patience: Duration,
    held_up_since: Option<Instant>,
    /// When to try again, after it has found a row locked.
    due: Option<Instant>,
}

/// What to do now.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) batch: VecDeque<Asked>,
    /// Steps that locked rows have held up for too long.
    pub(super) given_up: Vec<Asked>,
    /// When to look again, if `batch` is empty and steps are left.
    pub(super) pause_until: Option<Instant>,
}

impl Asked {
    pub(super) fn new(step: Arc<Step>, reply: Arc<Reply>, patience: Duration) -> Self {
        Self { step, reply, patience, held_up_since: None, due: None }
    }

    /// Notes that the step has found a row locked. Returns whether it is to be tried again.
    pub(super) fn pause(&mut self, now: Instant) -> bool {
        let waited = now - *self.held_up_since.get_or_insert(now);
        // Most rows are locked for one commit only.
        let pause = (waited / 2).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        self.due = Some(now + pause);
        waited + pause <= self.patience
    }
}

impl Queue {
    pub(super) fn push(&mut self, asked: Asked) {
        self.0.push_back(asked);
    }

    /// Puts steps of the last message back at the front.
    pub(super) fn put_back(&mut self, mut steps: VecDeque<Asked>) {
        steps.append(&mut self.0);
        self.0 = steps;
    }

    pub(super) fn next_turn(&mut self, now: Instant) -> Turn {
        let mut turn = Turn::default();
        let mut blocked = HashSet::new();
        let mut kept = VecDeque::new();
        // The step that has been due for the longest time, as its place in `kept`.
        let mut retry: Option<(Instant, usize)> = None;
        let mut bytes = 0;
        while bytes < LARGE_MESSAGE
            && let Some(mut asked) = self.0.pop_front()
        {
            let is_behind = asked.step.keys.iter().any(|key| blocked.contains(key));
            if asked.held_up_since.is_some() && asked.reply.is_answered() {
                // It has timed out.
                continue;
            }
            let look_at = match asked.due {
                _ if is_behind => *asked.held_up_since.get_or_insert(now) + asked.patience,
                Some(due) => due,
                None => {
                    bytes +=
                        asked.step.sql.len() + asked.step.probe.as_ref().map_or(0, String::len);
                    turn.batch.push_back(asked);
                    continue;
                }
            };
            if look_at <= now && is_behind {
                turn.given_up.push(asked);
                continue;
            }
            if look_at <= now && retry.is_none_or(|(due, _)| look_at < due) {
                retry = Some((look_at, kept.len()));
            }
            turn.pause_until = Some(turn.pause_until.map_or(look_at, |other| other.min(look_at)));
            blocked.extend(asked.step.keys.iter().cloned());
            kept.push_back(asked);
        }
        // Only one, and last: it is likely to fail again, which ends the message.
        turn.batch.extend(retry.and_then(|(_, place)| kept.remove(place)));
        self.put_back(kept);
        turn
    }
}

const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The size in bytes at which a message takes no more steps. Far below the servers' limit.
const LARGE_MESSAGE: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(1);

    /// A step whose text is its name, and whose key is the first letter of that.
    fn asked(name: &str, patience: Duration) -> Asked {
        let step = Step { sql: name.to_owned(), keys: vec![name[..1].into()], ..Step::default() };
        Asked::new(Arc::new(step), Reply::new(Instant::now()).0, patience)
    }

    fn names<'a>(steps: impl IntoIterator<Item = &'a Asked>) -> Vec<&'a str> {
        steps.into_iter().map(|asked| &*asked.step.sql).collect()
    }

    #[test]
    fn a_step_that_pauses_is_passed_only_by_steps_on_other_keys() {
        let (mut queue, start) = (Queue::default(), Instant::now());
        let mut paused = asked("a1", PATIENCE);
        assert!(paused.pause(start));
        queue.push(paused);
        queue.push(asked("a2", Duration::from_micros(1)));
        for name in ["a3", "b1"] {
            queue.push(asked(name, PATIENCE));
        }

        let turn = queue.next_turn(start);
        assert_eq!(names(&turn.batch), ["b1"]);
        assert_eq!(turn.pause_until, Some(start + Duration::from_micros(1)));

        queue.push(asked("b2", PATIENCE));
        let turn = queue.next_turn(start + SHORTEST_PAUSE);
        assert_eq!((names(&turn.batch), names(&turn.given_up)), (vec!["b2", "a1"], vec!["a2"]));
        assert_eq!(names(&queue.next_turn(start + SHORTEST_PAUSE).batch), ["a3"]);
    }

    #[test]
    fn pauses_grow_and_end_within_the_patience() {
        let (mut step, start) = (asked("a", PATIENCE), Instant::now());
        let (mut now, mut tries) = (start, 1);
        while step.pause(now) {
            (now, tries) = (step.due.unwrap(), tries + 1);
        }
        assert!(now - start <= PATIENCE && now - start >= PATIENCE - LONGEST_PAUSE);
        assert!(tries < 30, "{tries}");
    }
}
