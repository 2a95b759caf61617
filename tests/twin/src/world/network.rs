//! The way between the instances and their store: its delay, its troubles, and the requests that pass.

use std::cell::RefCell;
use std::env;
use std::fmt::Debug;
use std::time::Duration;

use fastrand::Rng;
use tokio::time::Instant;

use crate::figures::add;
use crate::program::Program;
use crate::time::{at, ms, now};

pub(super) struct Network {
    program: Program,
    pub(super) chance: Rng,
    down_until: Duration,
    pub(super) refuses_writes_until: Duration,
    pub(super) requests: usize,
    is_traced: bool,
}

pub(super) fn start(program: Program, chance: u64) {
    NETWORK.set(Some(Network {
        program,
        chance: Rng::with_seed(program.seed.wrapping_add(chance)),
        down_until: Duration::ZERO,
        refuses_writes_until: Duration::ZERO,
        requests: 0,
        is_traced: env::var_os("TRACE").is_some(),
    }));
}

pub(super) fn network<T>(access: impl FnOnce(&mut Network) -> T) -> T {
    NETWORK.with_borrow_mut(|network| access(network.as_mut().expect("a program is playing")))
}

impl Network {
    pub(super) fn begin_outage(&mut self) {
        self.down_until = now() + self.program.outage;
    }

    /// When a message arrives that is sent now.
    pub(super) fn arrival(&mut self) -> Instant {
        let jitter = ms(u64::from(self.chance.u32(..8) == 0));
        at(now().max(self.down_until) + self.program.one_way + jitter)
    }

    /// When the reply arrives to a message that is sent now.
    pub(super) fn round_trip(&mut self) -> Instant {
        self.arrival() + self.program.one_way
    }

    /// Counts a request that has reached the store.
    pub(super) fn count(&mut self, request: &impl Debug) {
        self.requests += 1;
        add("idle_requests", now() > self.program.idle_from());
        if self.is_traced {
            eprintln!("{:?} {request:?}", now());
        }
    }

    pub(super) fn refuses_connections(&self) -> bool {
        !self.program.is_silent && now() < self.down_until
    }

    pub(super) fn is_silent(&self) -> bool {
        self.program.is_silent && now() < self.down_until
    }

    pub(super) fn refuses_writes(&self) -> bool {
        now() < self.refuses_writes_until
    }
}

thread_local! {
    static NETWORK: RefCell<Option<Network>> = const { RefCell::new(None) };
}
