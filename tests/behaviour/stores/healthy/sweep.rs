//! The moments of the sweep, and the table of its results.

use std::cell::RefCell;
use std::sync::Arc;

use distlock::LockErrorKind;
use distlock::settings::LockClientBuilder;

use super::calls::{Caller, Keys, Kind};
use super::connections::{Closable, close_connections};
use super::round::{Load, Round};
use super::store::Store;
use super::tally::Tally;
use crate::common::LONG;

pub(super) struct Sweep<'a> {
    store: &'a dyn Store,
    settings: fn(LockClientBuilder) -> LockClientBuilder,
    /// The title and the tally of each round so far.
    rows: RefCell<Vec<(String, Arc<Tally>)>>,
}

impl<'a> Sweep<'a> {
    /// A sweep with the default settings.
    pub(super) fn new(store: &'a dyn Store) -> Self {
        Self { store, settings: |builder| builder, rows: RefCell::default() }
    }

    /// A sweep with timeouts and leases that a busy machine does not exceed.
    pub(super) fn patient(store: &'a dyn Store) -> Self {
        let settings = |builder: LockClientBuilder| {
            builder.connect_timeout(LONG).response_timeout(LONG).wait(LONG).lease(LONG)
        };
        Self { settings, ..Self::new(store) }
    }

    /// The first 1, 10 and 300 calls of new clients, for each kind.
    pub(super) async fn first_calls(&self) {
        self.assert_other_kinds_are_refused().await;
        for &kind in self.store.kinds() {
            for (calls, clients) in [(1, 4), (10, 20), (300, 2)] {
                self.new_clients(clients, kind, calls).await;
            }
        }
    }

    /// Starts one client after another, whose first `calls` are concurrent. Every other client finds
    /// the servers like new. An older client holds locks meanwhile.
    pub(super) async fn new_clients(&self, clients: usize, kind: Kind, calls: usize) {
        let moment = async |round: &Round<'_>| {
            for number in 0..clients {
                if number % 2 == 0 {
                    self.store.forget_clients().await;
                }
                let client = self.builder().build().unwrap();
                let caller = Caller { client, ..round.caller().clone() };
                caller.burst(kind, calls).await;
                caller.finish();
            }
        };
        self.round("new clients", Load::Burst(kind, calls), moment).await;
    }

    /// The first 1, 10 and 300 calls after the idle connections were closed, for each kind.
    pub(super) async fn after_closing(&self, store: &dyn Closable) {
        let moment = async |round: &Round<'_>| {
            close_connections(store).await;
            round.calls().await;
        };
        let without_locks = [1, 10, 300].map(Load::BurstAfterNoLocks);
        for load in self.bursts().chain(without_locks).chain([Load::Renewals]) {
            self.round("closed connections", load, moment).await;
        }
    }

    /// Runs `maintenance` under each load. It must prove that it had its effect, and ask for the round's
    /// [calls](Round::calls) after each of its steps.
    pub(super) async fn across(&self, name: &str, maintenance: impl AsyncFn(&Round<'_>)) {
        let steady = self.store.kinds().iter().map(|&kind| Load::Steady(kind));
        for load in self.bursts().chain(steady).chain([Load::Renewals]) {
            self.round(name, load, &maintenance).await;
        }
    }

    /// Runs `moment` while a connected client holds locks, and adds a row to the table.
    pub(super) async fn round(&self, name: &str, load: Load, moment: impl AsyncFn(&Round<'_>)) {
        let client = self.builder().connect().await.unwrap();
        let keys = Arc::new(Keys::new(self.rows.borrow().len()));
        let tally = Arc::<Tally>::default();
        let caller = Caller { client, keys, tally: Arc::clone(&tally) };

        let round = Round::begin(self.store, caller, load).await;
        moment(&round).await;
        round.end().await;

        let title = format!("{name}, {load:?}");
        println!("{title}: {tally}");
        self.rows.borrow_mut().push((title, tally));
    }

    pub(super) fn assert_no_faults(self) {
        let rows = self.rows.into_inner();
        let faulty = rows.iter().filter(|(_, tally)| !tally.faults().is_empty());
        let faulty: Vec<_> = faulty.map(|(title, tally)| format!("{title}: {tally}")).collect();
        assert!(faulty.is_empty(), "{} of {} rounds: {faulty:#?}", faulty.len(), rows.len());
    }

    /// Keeps the sweep from leaving out a kind that the store has come to support.
    async fn assert_other_kinds_are_refused(&self) {
        let client = self.builder().build().unwrap();
        for kind in Kind::ALL.iter().filter(|kind| !self.store.kinds().contains(kind)) {
            let error = kind.request(&client, "refused").try_acquire().await.unwrap_err();
            assert_eq!(error.kind(), LockErrorKind::Config, "{kind:?}: {error}");
        }
    }

    fn bursts(&self) -> impl Iterator<Item = Load> {
        let bursts = |&kind: &Kind| [1, 10, 300].map(|calls| Load::Burst(kind, calls));
        self.store.kinds().iter().flat_map(bursts)
    }

    fn builder(&self) -> LockClientBuilder {
        (self.settings)(self.store.builder())
    }
}
