//! The recipe "A row and another service", in one process. `table` runs it in two, under faults.
//!
//! `states` tests the printed code, and `changes` the variants for providers that accept no state.
//! `undo` is the control, which undoes its row after an error. `races` follows the page on testing.

use distlock::LockClient;
use sqlx::PgPool;

use crate::billing::{Billing, Ignores, Mishap};
use crate::races::{number, run, test_database};

mod changes;
mod races;
mod states;
pub(crate) mod undo;

/// A service with two empty teams, and a fake provider.
struct Service {
    db: PgPool,
    billing: Billing,
    locks: LockClient,
}

impl Service {
    async fn start(ignores: Ignores) -> Self {
        let billing = Billing::fake();
        billing.books().ignores = ignores;
        Self { db: test_database().await, billing, locks: LockClient::in_memory() }
    }

    fn next_request(&self, mishap: Mishap) {
        self.billing.books().next = Some(mishap);
    }

    /// The members of team 1, and the seats that the provider bills for it.
    async fn members_and_seats(&self) -> (i64, i64) {
        (members(&self.db).await, self.billing.seats(1))
    }
}

async fn members(db: &PgPool) -> i64 {
    number(db, "SELECT count(*) FROM members WHERE team = 1").await
}

async fn reset(db: &PgPool, billing: &Billing) {
    run(db, "DELETE FROM members; UPDATE teams SET seats = 0, version = 0, changed = NULL").await;
    billing.reset();
}
