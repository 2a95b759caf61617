//! One interleaving of two calls, and its story.

use std::any::Any;
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

use futures_util::future::join;

use super::call::{Call, Stop};

#[derive(Default)]
pub(super) struct Case {
    pub(super) story: String,
    /// Why each call stopped before both went on, and after how many steps in all.
    pub(super) stops: [Stop; 2],
    pub(super) steps: [usize; 2],
    pub(super) slowest: Duration,
    /// Whether the first call was paused in a body that had its lock.
    pub(super) was_in_body: bool,
}

impl Case {
    /// Runs the first call `n` steps from its grant, then the rival `m` steps, then both to their
    /// ends. Returns `None` if the first call does not begin with a lock of its own store.
    pub(super) async fn play<A: Debug, B: Debug>(
        &mut self,
        (mut first, n): (Call<'_, A>, usize),
        (mut rival, m): (Call<'_, B>, usize),
        patience: Duration,
    ) -> Option<(A, B)> {
        while !first.store.has_locks() {
            if first.run(1, Duration::MAX).await == Stop::Ended || first.has_begun {
                return None;
            }
        }
        self.stops[0] = first.run(n, Duration::MAX).await;
        let holds = first.store.has_locks();
        self.was_in_body = first.has_begun && holds;
        self.story = match self.stops[0] {
            Stop::Ended => "\n- The first call runs from start to end.".to_owned(),
            _ if holds => format!("\n- The first call gets its lock and runs {n} step(s).{LOSS}"),
            _ => format!("\n- The first call runs {n} step(s), and has released its lock."),
        };
        // Its first step only takes its lock.
        self.stops[1] = rival.run(m.max(1), patience).await;
        (self.steps, self.slowest) = ([first.steps, rival.steps], first.slowest.max(rival.slowest));
        self.story += &match self.stops[1] {
            Stop::Blocked => format!("\n- The rival runs {} step(s), and is blocked.", rival.steps),
            Stop::Ended => "\n- The rival runs from start to end.".to_owned(),
            Stop::Paused if m == 0 => "\n- The rival runs side by side with it.".to_owned(),
            Stop::Paused => format!("\n- The rival runs {m} step(s), and the first call goes on."),
        };
        if m > 0 {
            // Bounded, since it may be retrying until the rival has ended.
            first.run(MOST_STEPS, patience).await;
        }
        join(&mut first.future, &mut rival.future).await;
        let first = Pin::new(&mut first.future).take_output()?;
        let rival = Pin::new(&mut rival.future).take_output()?;
        self.story += &format!("\n- The first call returns {first:?}, and the rival {rival:?}.");
        Some((first, rival))
    }

    /// The story of a case that has panicked, with advice.
    pub(super) fn failure(&self, panic: &(dyn Any + Send)) -> String {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        let is_alone = self.story.is_empty() || self.stops[0] == Stop::Ended;
        format!("{}\n- Then: {text}\n{}", self.story, if is_alone { ALONE } else { REMEDIES })
    }
}

pub(super) const MOST_STEPS: usize = 100;
const LOSS: &str = "\n- The store loses the lock.";
const ALONE: &str = "The calls did not overlap. Does the set-up reset all that the check reads?";
const REMEDIES: &str = "A step ends at an `.await` that has to wait. To make the code right:
- write only if what you read is unchanged (`AND items = $old`), and fail if no row changed;
- or stamp the row with the fencing token before you read it, or read it with FOR UPDATE;
- and take the lock first, then the connection, and commit before the lock is released.";
