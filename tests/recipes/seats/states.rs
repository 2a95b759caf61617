//! The printed code, and the rows of its table for providers that accept a state.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use distlock::LockClient;
use distlock::testing::MemoryStore;

use super::Service;
use crate::billing::{Ignores, Mishap};
use crate::instance::{LONG, until};
use crate::printed::seats::{join, repair};
use crate::races::{number, run};

/// The recipe with `'0'` in place of `'1 hour'`.
#[allow(dead_code, unreachable_pub)]
mod without_repeats {
    use crate::{billing, printed::service};

    pub mod seats {
        include!("../printed/seats.rs");

        mod sqlx {
            use ::sqlx::postgres::{PgArguments, PgRow};
            use ::sqlx::{AssertSqlSafe, FromRow, Postgres, query::QueryAs};
            pub use ::sqlx::{PgPool, query, query_scalar};

            pub fn query_as<'q, O: for<'r> FromRow<'r, PgRow>>(
                sql: &str,
            ) -> QueryAs<'q, Postgres, O, PgArguments> {
                assert!(sql.contains("'1 hour'"), "{sql}");
                ::sqlx::query_as(AssertSqlSafe(sql.replace("'1 hour'", "'0'")))
            }
        }
    }
}

/// The recipe with a job whose minutes last a fifth of a second.
#[allow(dead_code, unreachable_pub)]
mod hurried {
    use crate::{billing, printed::service};

    pub mod seats {
        include!("../printed/seats.rs");

        mod std {
            pub mod time {
                pub struct Duration;

                impl Duration {
                    pub fn from_mins(minutes: u64) -> ::std::time::Duration {
                        ::std::time::Duration::from_millis(200 * minutes)
                    }
                }
            }
        }
    }
}

#[tokio::test]
async fn repeated_join_is_billed_once() {
    let service = Service::start(Ignores::Nothing).await;

    for name in ["ann", "bob", "ann"] {
        service.join(name).await;
    }

    assert_eq!(service.members_and_seats().await, (2, 2));
}

#[tokio::test]
async fn constraint_refuses_the_whole_join() {
    let service @ Service { db, billing, locks } = &Service::start(Ignores::Nothing).await;
    run(db, "ALTER TABLE teams ADD CHECK (seats <= 1)").await;

    let join = |name| locks.scope_default(join(db, billing, 1, name));
    let (ann, bob) = tokio::join!(join("ann"), join("bob"));

    assert_ne!(ann.is_ok(), bob.is_ok());
    assert_eq!(service.members_and_seats().await, (1, 1));
}

#[tokio::test]
async fn job_sends_what_the_provider_has_refused() {
    let service @ Service { db, billing, locks } = &Service::start(Ignores::Nothing).await;
    service.next_request(Mishap::Refused);
    service.join("ann").await;
    assert_eq!(service.members_and_seats().await, (1, 0));

    locks.scope_default(async { hurried::seats::start(locks, db.clone(), billing.clone()) }).await;

    until("the job has sent the seat", async || billing.seats(1) == 1).await;
    locks.shutdown(LONG).await.unwrap();
}

#[tokio::test]
async fn member_joins_while_the_store_is_down_and_is_billed_later() {
    let service @ Service { db, billing, .. } = &Service::start(Ignores::Nothing).await;
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).wait(Duration::from_millis(10));
    store.go_down();

    locks.build().unwrap().scope_default(join(db, billing, 1, "ann")).await.unwrap();

    assert_eq!(service.members_and_seats().await, (1, 0));
    service.repair().await.unwrap();
    assert_eq!(service.members_and_seats().await, (1, 1));
}

#[tokio::test]
async fn provider_that_hangs_blocks_a_team_only_until_max_hold() {
    let service = Service::start(Ignores::Nothing).await;
    service.next_request(Mishap::Hangs);

    tokio::join!(service.join("ann"), async {
        until("the provider is called", async || !service.billing.books().late.is_empty()).await;
        tokio::time::pause();
    });
    tokio::time::resume();

    until("the job has run", async || service.repair().await.is_ok()).await;
    assert_eq!(service.members_and_seats().await, (1, 1));
}

#[tokio::test]
async fn team_that_fails_stops_no_other_team_and_fails_the_job() {
    let service = Service::start(Ignores::Nothing).await;
    run(&service.db, "UPDATE teams SET seats = 1, changed = now()").await;
    service.next_request(Mishap::Refused);

    let error = service.repair().await.unwrap_err();

    let failed = if service.billing.seats(1) == 0 { 1 } else { 2 };
    assert!(error.starts_with(&format!("team {failed}: ")), "{error}");
    assert_eq!(service.billing.seats(3 - failed), 1);
}

#[tokio::test]
async fn late_request_restores_an_old_state_until_the_next_run() {
    let service = Service::with_a_late_request(Ignores::Nothing).await;
    service.let_pass("50 minutes").await;
    service.repair().await.unwrap();

    service.billing.deliver_late_requests();

    assert_eq!(service.members_and_seats().await, (2, 1));
    service.repair().await.unwrap();
    assert_eq!(service.members_and_seats().await, (2, 2));
}

#[tokio::test]
async fn request_that_is_over_an_hour_late_restores_an_old_state_for_good() {
    let service = Service::with_a_late_request(Ignores::Nothing).await;
    service.let_pass("61 minutes").await;
    service.repair().await.unwrap();

    service.billing.deliver_late_requests();

    service.repair().await.unwrap();
    assert_eq!(service.members_and_seats().await, (2, 1));
}

#[tokio::test]
async fn note_outlasts_an_outage_of_over_an_hour() {
    let service = Service::start(Ignores::Nothing).await;
    service.next_request(Mishap::Refused);
    service.join("ann").await;
    service.let_pass("61 minutes").await;

    service.next_request(Mishap::Refused);
    service.repair().await.unwrap_err();
    service.repair().await.unwrap();

    assert_eq!(service.members_and_seats().await, (1, 1));
    assert_eq!(service.notes().await, 0);
}

#[tokio::test]
async fn join_during_the_last_repeat_keeps_its_note() {
    let service @ Service { db, billing, .. } = &Service::start(Ignores::Nothing).await;
    run(db, "UPDATE teams SET changed = now() - interval '61 minutes' WHERE id = 1").await;
    let mut last_repeat = pin!(service.repair());
    // Pauses the repeat once the provider has its request.
    poll_fn(|cx| {
        assert!(last_repeat.as_mut().poll(cx).is_pending());
        if billing.books().keys.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;

    service.next_request(Mishap::Refused);
    LockClient::in_memory().scope_default(join(db, billing, 1, "ann")).await.unwrap();
    last_repeat.await.unwrap();

    service.repair().await.unwrap();
    assert_eq!(service.members_and_seats().await, (1, 1));
}

#[tokio::test]
async fn only_a_provider_that_ignores_lower_versions_needs_no_repeats() {
    use without_repeats::seats::{join, repair};

    for (ignores, billed) in [(Ignores::LowerVersions, 2), (Ignores::Nothing, 1)] {
        let service @ Service { db, billing, locks } = &Service::start(ignores).await;
        let repair = || locks.scope_default(repair(db.clone(), billing.clone()));
        for (name, mishap) in [("ann", Mishap::TimesOut), ("bob", Mishap::Refused)] {
            service.next_request(mishap);
            locks.scope_default(join(db, billing, 1, name)).await.unwrap();
        }
        assert_eq!(service.members_and_seats().await, (2, 0), "the provider lags");
        repair().await.unwrap();
        assert_eq!((service.members_and_seats().await, service.notes().await), ((2, 2), 0));

        billing.deliver_late_requests();

        repair().await.unwrap();
        assert_eq!(service.members_and_seats().await, (2, billed), "{ignores:?}");
    }
}

#[tokio::test]
async fn reused_idempotency_key_makes_the_provider_ignore_the_repair() {
    let service = Service::with_a_late_request(Ignores::KnownKeys).await;

    service.billing.deliver_late_requests();

    service.repair().await.unwrap();
    assert_eq!(service.members_and_seats().await, (2, 1));
}

impl Service {
    /// Two members have joined, and the request with the first total is still on its way.
    async fn with_a_late_request(ignores: Ignores) -> Self {
        let service = Self::start(ignores).await;
        service.next_request(Mishap::TimesOut);
        service.join("ann").await;
        service.join("bob").await;
        assert_eq!(service.members_and_seats().await, (2, 2));
        service
    }

    async fn join(&self, name: &str) {
        self.locks.scope_default(join(&self.db, &self.billing, 1, name)).await.unwrap();
    }

    async fn repair(&self) -> Result<(), String> {
        self.locks.scope_default(repair(self.db.clone(), self.billing.clone())).await
    }

    async fn let_pass(&self, time: &str) {
        run(&self.db, &format!("UPDATE teams SET changed = changed - interval '{time}'")).await;
    }

    async fn notes(&self) -> i64 {
        number(&self.db, "SELECT count(changed) FROM teams").await
    }
}
