//! One process of a service, and the calls that arrive at it.

use std::time::Duration;

use distlock::tasks::Closing;
use distlock::{LockClient, LockKey, LockRequest};
use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::sleep_until;

use crate::program::Program;
use crate::time::{PATIENT, at, now};

#[derive(Clone)]
pub(crate) struct Instance {
    pub(crate) program: Program,
    pub(crate) number: u64,
    pub(crate) locks: LockClient,
    pub(crate) closing: Closing,
    /// Draws only the load, so that both builds get the same calls.
    pub(crate) rng: Rng,
}

impl Instance {
    pub(crate) fn draw_key(&mut self) -> u32 {
        self.rng.u32(..self.program.keys)
    }

    pub(crate) fn draw_work(&mut self) -> Duration {
        self.program.work * self.rng.u32(50..150) / 100
    }

    /// After how long the caller leaves. If callers `may_leave`, a fifth of them do so early.
    pub(crate) fn draw_patience(&mut self, may_leave: bool) -> Duration {
        let patience = self.program.work.mul_f64(self.rng.f64() * 1.5) + self.program.one_way * 2;
        if self.rng.u32(..5) == 0 && may_leave { patience } else { PATIENT }
    }

    /// A copy with random numbers of its own, for one call.
    pub(crate) fn fork(&mut self) -> Self {
        Self { rng: self.rng.fork(), ..self.clone() }
    }

    pub(crate) fn lock(&self, name: &'static str, key: u32) -> LockRequest {
        self.locks.lock(LockKey::literal(format!("{name}:{key}"))).name(name)
    }

    pub(crate) fn is_open(&self) -> bool {
        now() < self.program.length() && self.closing.clone().now_or_never().is_none()
    }

    /// Makes calls at random times, each in its own task, and waits for them.
    pub(crate) async fn arrivals<F>(mut self, call: impl Fn(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (mut calls, mut next) = (Vec::new(), Duration::ZERO);
        loop {
            let pace = self.program.pace() * self.program.instances as u32;
            next += pace.mul_f64(-(1.0 - self.rng.f64()).ln());
            let caller = self.fork();
            if next >= self.program.length() {
                break;
            } else if next >= now() {
                tokio::select! {
                    biased;
                    _ = self.closing.clone() => break,
                    () = sleep_until(at(next)) => calls.push(tokio::spawn(call(caller))),
                }
            }
        }
        for call in join_all(calls).await {
            call.expect("no call panics");
        }
    }
}
