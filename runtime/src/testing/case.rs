//! One interleaving of two calls, and its story.

use std::any::Any;
use std::fmt::Debug;
use std::pin::Pin;
use std::time::Duration;

use futures_util::future::join;
use tokio::time::Instant;

use super::call::{Call, Stop};

/// What happens to the first call's lock in one round of [`race_rounds`](super::race_rounds).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Round {
    /// The lock works. This finds a wrong key, and work outside the lock.
    NoFault,
    /// The second call gets the lock too, with higher fencing tokens. Both calls run to their ends.
    LossUnnoticed,
    /// The second call gets the lock too, and the first call learns of it, so its `on_lost`
    /// applies.
    BodyStopped,
}

impl Round {
    /// Every round, beginning with the simplest.
    pub const ALL: &[Self] = &[Self::NoFault, Self::LossUnnoticed, Self::BodyStopped];
}

/// The order of the calls in one case. A case has two turns, and then both calls run to their ends.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    /// The first turn: how many steps the first call runs from its grant.
    first_steps: usize,
    second_turn: SecondTurn,
}

/// What follows the first turn.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SecondTurn {
    /// The rival is paused after its n-th step, counted from 1. In [`Round::BodyStopped`], the first
    /// call instead notices its loss before its n-th remaining step.
    UntilStep(usize),
    /// The rival runs to its end.
    Whole,
    /// As `UntilStep(1)`, but afterwards neither call is paused.
    SideBySide,
}

impl Schedule {
    pub(super) const FIRST_THEN_RIVAL: Self =
        Self { first_steps: ALL_STEPS, second_turn: SecondTurn::Whole };
    pub(super) const RIVAL_THEN_FIRST: Self =
        Self { first_steps: 0, second_turn: SecondTurn::Whole };
    pub(super) const SIDE_BY_SIDE: Self =
        Self { first_steps: 0, second_turn: SecondTurn::SideBySide };

    /// Ends each turn after so many steps.
    pub(super) fn interleaved(first_steps: usize, second_steps: usize) -> Self {
        let second_turn = match second_steps {
            ALL_STEPS => SecondTurn::Whole,
            step => SecondTurn::UntilStep(step),
        };
        Self { first_steps, second_turn }
    }
}

#[derive(Default)]
pub(super) struct Case {
    pub(super) story: String,
    /// How the two turns of the [`Schedule`] ended.
    pub(super) stops: [Stop; 2],
    /// How many steps each turn had.
    pub(super) steps: Vec<usize>,
    pub(super) slowest: Duration,
    pub(super) was_blocked: bool,
    /// Whether the first call was paused in a locked function that had its lock.
    pub(super) was_in_function: bool,
    /// Whether both calls have returned, so that a panic comes from the check.
    have_returned: bool,
}

impl Case {
    /// Runs both calls as scheduled. Fails with the reason why the case would prove nothing.
    pub(super) async fn play<A: Debug, B: Debug>(
        &mut self,
        round: Round,
        Schedule { first_steps, second_turn }: Schedule,
        mut first: Call<'_, A>,
        mut rival: Call<'_, B>,
        patience: Duration,
    ) -> Result<(A, B), &'static str> {
        // Without a fault, the whole rival can only come first if the lock is still free.
        let is_in_turn = round == Round::NoFault && second_turn == SecondTurn::Whole;
        if first_steps > 0 || !is_in_turn {
            first.store.delay_next_grant();
            while first.keys.is_empty() {
                if first.step(Duration::MAX).await == Stop::Ended || first.has_begun {
                    return Err(NO_LOCK);
                }
            }
            self.story += &format!("\n- {FIRST} locks {:?}.", first.keys);
            self.stops[0] = self.turn(FIRST, &mut first, first_steps, Duration::MAX).await;
            let holds = !first.store.keys().is_empty();
            self.was_in_function = first.has_begun && holds;
            if !holds {
                self.story += " It has released its lock.";
            } else if round != Round::NoFault {
                self.story += "\n- The store loses the lock.";
            }
        }
        let second_steps = match second_turn {
            SecondTurn::UntilStep(step) => step,
            SecondTurn::Whole => ALL_STEPS,
            SecondTurn::SideBySide => 1,
        };
        rival.store.delay_next_grant();
        if round == Round::BodyStopped {
            self.stops[1] = Stop::Paused;
            if second_steps > 1 {
                self.turn(RIVAL, &mut rival, ALL_STEPS, patience).await;
                self.stops[1] = self.turn(FIRST, &mut first, second_steps - 1, patience).await;
            }
            first.lose_locks().await;
            self.story += "\n- The first call's client notices the loss.";
        } else {
            // Its first step only takes its lock.
            self.stops[1] = self.turn(RIVAL, &mut rival, second_steps, patience).await;
        }
        if second_turn == SecondTurn::SideBySide {
            self.story += "\n- Both calls run side by side.";
        } else if Pin::new(&mut first.future).output_mut().is_none() {
            // Bounded, since it may be retrying until the rival has ended.
            self.turn(FIRST, &mut first, ALL_STEPS - 1, patience).await;
        }
        join(&mut first.future, &mut rival.future).await;
        self.have_returned = true;
        let first = Pin::new(&mut first.future).take_output().expect("it was joined");
        let rival = Pin::new(&mut rival.future).take_output().expect("it was joined");
        self.story += &format!("\n- The first call returns {first:?}, and the rival {rival:?}.");
        // Outputs may be of any type, so only `Debug` can tell an error.
        let earlier = if first_steps == 0 { format!("{rival:?}") } else { format!("{first:?}") };
        if is_in_turn && earlier.starts_with("Err(") { Err(FAILS) } else { Ok((first, rival)) }
    }

    /// Runs one call for at most `most` steps, while the other is paused.
    async fn turn<T>(
        &mut self,
        name: &str,
        call: &mut Call<'_, T>,
        most: usize,
        patience: Duration,
    ) -> Stop {
        let (mut steps, mut stop) = (0, Stop::Paused);
        let named_keys = call.keys.len();
        while steps < most && stop == Stop::Paused {
            let start = Instant::now();
            stop = call.step(patience).await;
            self.slowest = self.slowest.max(start.elapsed());
            steps += 1;
        }
        self.steps.push(steps);
        self.was_blocked |= stop == Stop::Blocked;
        self.story += &match stop {
            Stop::Blocked => format!("\n- {name} runs {steps} step(s), and is blocked."),
            Stop::Ended => format!("\n- {name} runs to its end."),
            Stop::Paused => format!("\n- {name} runs {steps} step(s)."),
        };
        if call.keys.len() > named_keys {
            self.story += &format!(" It has locked {:?}.", call.keys);
        }
        stop
    }

    /// The end of the story of a case that has panicked, with advice.
    pub(super) fn failure(&self, round: Round, panic: &(dyn Any + Send)) -> String {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        let advice: &[_] = match round {
            _ if !self.have_returned => &[PANICKED],
            _ if self.stops[0] == Stop::Ended => &[ALONE],
            Round::NoFault => &[NO_FAULT],
            Round::LossUnnoticed => &[UNNOTICED, OTHER_SERVICE],
            Round::BodyStopped => &[STOPPED, OTHER_SERVICE],
        };
        format!("- Then: {text}\n{}", advice.join("\n"))
    }
}

/// One step more than a call may have.
pub(super) const ALL_STEPS: usize = 101;
const FIRST: &str = "The first call";
const RIVAL: &str = "The rival";
const NO_LOCK: &str = "Nothing was tested: the first call took no lock, or took one from another \
    client. Build routers and services inside the closure, with the client that it gets.";
const FAILS: &str = "Nothing was tested: the earlier call fails even alone. Check the set-up.";
const PANICKED: &str = "The set-up or a call has panicked, so the check did not run. Let the calls \
    return their errors instead of unwrapping them: one that loses its lock may return `Lost`.";
const ALONE: &str = "The calls did not overlap. Does the set-up reset all that the check reads?";
const NO_FAULT: &str = "This fails even though no lock was lost. Both calls must lock the same \
    key, and hold it from the read until the commit. `let _ = ..` drops a guard immediately.";
const UNNOTICED: &str = "A step ends at an `.await` that has to wait. To make the code right:
- write only if what you read is unchanged (`AND items = $old`), and fail if no row changed;
- or stamp the row with the fencing token and owner before you read it, or read it with FOR UPDATE;
- and take the lock first, then the connection, and commit before the lock is released.";
const STOPPED: &str = "A lost lock stops a locked function at any `.await` that has to wait, and \
    skips its error handling. Make its writes to your database one statement or one transaction.";
const OTHER_SERVICE: &str = "If a write goes to another service, no transaction covers it, and \
    undoing your row does not work. Commit the row with a note that it must be sent, send it in a \
    form that is safe to repeat, and let a job send it again. Run that job's work at the start of \
    the check. See \"A row and another service\" in the manual's recipes.";
