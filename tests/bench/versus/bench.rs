//! The state that all scenarios share, and the order in which contestants run.

use crate::child::Child;
use crate::contestant::Name;
use crate::job::Job;
use crate::options::Options;
use crate::round::{Outcome, Round};
use crate::server::Server;

/// One run of the benchmark.
#[derive(Debug)]
pub(crate) struct Bench {
    pub(crate) options: Options,
    pub(crate) server: Server,
}

impl Bench {
    pub(crate) fn new(options: Options) -> Self {
        Self { options, server: Server::start() }
    }

    pub(crate) fn job(&self, scenario: &'static str, contestant: Name) -> Job {
        Job::new(scenario, contestant, &self.server.url())
    }

    /// Runs the contestants in turn: one round that counts commands, then the timed rounds. Each
    /// round starts with a different contestant.
    pub(crate) fn take_turns(
        &mut self,
        contestants: &[Name],
        turn: impl FnMut(&mut Self, Name, Round),
    ) {
        self.take_turns_of(1, contestants, turn);
    }

    /// Like `take_turns`, with `parts` short rounds for each timed round, so that a second or two
    /// of noise affects all contestants alike.
    pub(crate) fn take_turns_of(
        &mut self,
        parts: usize,
        contestants: &[Name],
        mut turn: impl FnMut(&mut Self, Name, Round),
    ) {
        for number in 0..=self.options.rounds * parts {
            let round = if number == 0 { Round::Counted } else { Round::Timed };
            let admitted = contestants.iter().filter(|name| self.options.admits(**name));
            let mut order: Vec<_> = admitted.copied().collect();
            let first = number % order.len().max(1);
            order.rotate_left(first);
            for contestant in order {
                eprintln!("  round {number}: {}", contestant.text());
                self.server.forget_everything();
                turn(self, contestant, round);
            }
        }
    }

    /// Gives each contestant `turns` short turns per round, in a process that lives for the whole
    /// round. Turns are short because a shared machine changes speed every second.
    pub(crate) fn take_short_turns(
        &mut self,
        turns: usize,
        jobs: &[(Name, Job)],
        mut note: impl FnMut(Name, &Outcome),
    ) {
        let mut kind = Round::Counted;
        for number in 0..self.options.rounds {
            eprintln!("  round {number}");
            let mut children: Vec<_> =
                jobs.iter().map(|(name, job)| (*name, Child::start(job))).collect();
            for _ in 0..turns {
                for (name, child) in &mut children {
                    let outcome = kind.watch(self, || {
                        child.go();
                        vec![child.await_ready()]
                    });
                    note(*name, &outcome);
                }
                kind = Round::Timed;
                // Rotate, so that each contestant goes first equally often.
                children.rotate_left(1);
            }
        }
    }
}
