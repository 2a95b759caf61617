//! One round: a short burst of calls on new `LockClient`s, followed by silence.
//!
//! Under a steady load, the next call would make up for a lost wake-up. In the silence, the waiter stays
//! asleep, and the round notices.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use testkit::woken_within;
use tokio::runtime::{Handle, Runtime};

use crate::faults::SECOND_RUNTIME;
use crate::store::{CLIENTS, Store};
use crate::witness::{Ending, Plan, Witness};
use crate::{calls, ms, one_in, runtime};

/// Returns how many critical sections have run.
pub(crate) fn play(number: u64, store: &Store, main: &Handle) -> u64 {
    let endings = [Ending::Calm, Ending::ClientsDropped, Ending::RuntimeDropped, Ending::Shutdown];
    let plan = Plan {
        kills_connections: store.can_kill_connections() && one_in(2),
        ending: fastrand::choice(endings).unwrap(),
    };
    let round = Round { witness: Witness::new(number, plan), store, main };
    let has_second = plan.ending == Ending::RuntimeDropped || one_in(4);
    let mut second = has_second.then(|| runtime(SECOND_RUNTIME, 4));

    let clients = thread::scope(|scope| {
        if plan.kills_connections {
            scope.spawn(|| round.kill_connections());
        }
        let mut clients = round.begin_burst(second.as_ref().map_or(main, Runtime::handle));
        thread::sleep(ms(fastrand::u64(..150)));
        match plan.ending {
            Ending::Calm => {}
            Ending::ClientsDropped => clients.clear(),
            Ending::RuntimeDropped => {
                round.witness.faults().is_second_runtime_dropped = true;
                second = None;
                round.restart_drivers(&clients);
            }
            Ending::Shutdown => {
                round.witness.faults().shut_down = Some(0);
                round.shut_down(&clients.remove(0), [0, 10, 60_000][fastrand::usize(..3)]);
            }
        }
        clients
    });

    if round.calls_finish() {
        round.expect_free_keys();
        for client in &clients {
            round.expect_to_reach_all_nodes(client);
            // This hangs if the `LockClient` believes that it still has work.
            round.shut_down(client, 60_000);
        }
    }
    round.witness.critical_sections()
}

struct Round<'a> {
    witness: Arc<Witness>,
    store: &'a Store,
    main: &'a Handle,
}

impl Round<'_> {
    fn begin_burst(&self, second: &Handle) -> Vec<LockClient> {
        let clients: Vec<_> =
            (0..fastrand::usize(1..=CLIENTS)).map(|at| self.new_client(at)).collect();
        // A forced unlock takes as long as a claim.
        let operator = self.store.builder().claim_lease(ms(200)).build().unwrap();
        for number in 0..fastrand::usize(2..16) {
            let at = fastrand::usize(..clients.len());
            let client = (&clients[at], &self.witness.judge(at));
            let runtime = if one_in(2) { self.main } else { second };
            runtime.spawn(calls::random(&self.witness, client, &operator, number));
        }
        clients
    }

    fn new_client(&self, number: usize) -> LockClient {
        let mut builder = self.store.builder_of(number);
        if self.witness.plan.kills_connections {
            // If a connection ends during its handshake, the `redis` crate may return neither a reply nor an
            // error. That timeout must end before the round reports a standstill.
            builder = builder.connect_timeout(ms(5_000));
        }
        if one_in(2) {
            builder = builder.local_handoff(fastrand::u32(..4), ms(500));
        }
        if one_in(2) {
            return builder.build().unwrap();
        }
        let connected = self.in_time("connect", builder.connect());
        connected.unwrap_or_else(|| self.store.builder().build()).unwrap()
    }

    /// Some kills follow each other closely, to strike a connection that is being replaced.
    fn kill_connections(&self) {
        for _ in 0..fastrand::u8(1..7) {
            thread::sleep(ms(fastrand::u64(..if one_in(2) { 20 } else { 150 })));
            // The `LockClient`s that are spared have no excuse for an error.
            for client in (0..CLIENTS).filter(|_| !one_in(3)) {
                self.witness.faults().kill_begins(client);
                let connections = self.store.kill_connections(client);
                self.witness.faults().kill_ends(connections, Instant::now());
            }
        }
    }

    /// In memory, a driver ends with its caller's runtime, and only the next call starts another.
    fn restart_drivers(&self, clients: &[LockClient]) {
        for (at, client) in clients.iter().enumerate().filter(|_| self.store.is_in_memory()) {
            let call =
                client.lock(LockKey::verbatim(self.witness.key("restart"))).run(|_| async {});
            self.witness.judge(at).accept("a call after a runtime's end", self.main.block_on(call));
        }
    }

    fn shut_down(&self, client: &LockClient, deadline_millis: u64) {
        let outcome = self.in_time("shutdown", client.shutdown(ms(deadline_millis)));
        // A shutdown with a short deadline rightly reports the locks that it had no time to release.
        let is_cut_short =
            |error: &LockError| deadline_millis < 60_000 && error.kind() == LockErrorKind::ShutDown;
        if let Some(Err(error)) = outcome
            && !is_cut_short(&error)
        {
            self.witness.report(format!("shutdown fails: {error:?}"));
        }
    }

    /// Waits for all calls. Every critical section is short, so a long standstill is a finding.
    fn calls_finish(&self) -> bool {
        let witness = &self.witness;
        loop {
            let progress = witness.progress();
            if witness.unfinished().is_empty() {
                return true;
            }
            if !soon(|| witness.progress() > progress) {
                let (calls, held) = (witness.unfinished(), self.held());
                witness.report(format!("calls are stuck: {calls:?}; the store has {held:?}"));
                return false;
            }
        }
    }

    fn expect_free_keys(&self) {
        // Each look takes time, and all together must end well before a lease does.
        let is_free = (0..12).any(|attempt| {
            thread::sleep(ms((1 << attempt) - 1));
            self.held().is_empty()
        });
        if !is_free {
            self.witness.report(format!("locks are left behind: {:?}", self.held()));
        }
    }

    /// Every killed connection must have been replaced. Eight keys usually cover a cluster's nodes.
    fn expect_to_reach_all_nodes(&self, client: &LockClient) {
        if self.witness.plan.kills_connections {
            let keys = (0..8).map(|at| LockKey::verbatim(self.witness.key(format!("probe{at}"))));
            let call = client.lock_all(keys).run(|_| async {});
            if let Some(Err(error)) = self.in_time("a call after the kills", call) {
                self.witness.report(format!("a call after the kills fails: {error:?}"));
            }
        }
    }

    fn held(&self) -> Vec<String> {
        self.main.block_on(self.store.held(self.witness.keys()))
    }

    fn in_time<F: Future>(&self, name: &str, future: F) -> Option<F::Output> {
        let output = self.main.block_on(woken_within(ms(15_000), future)).ok();
        if output.is_none() {
            self.witness.report(format!("{name} hangs, beside {:?}", self.witness.unfinished()));
        }
        output
    }
}

/// Whether `condition` holds within eight seconds. That must stay below the clients' claim, timeouts and
/// poll interval in `store.rs`, or one of those timers could end a standstill before it is reported.
/// The time is counted in steps, so that a stall of the whole machine uses up only one.
fn soon(condition: impl Fn() -> bool) -> bool {
    (0..800).any(|_| {
        thread::sleep(ms(10));
        condition()
    })
}
