//! The wrong recipe: add a row, call the provider, and delete the row after an error.

use distlock::testing::MemoryStore;
use distlock::{LockClient, distributed_lock};
use sqlx::PgPool;

use super::Service;
use crate::billing::{Billing, Ignores, Mishap};
use crate::instance::until;
use crate::printed::service::Error;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Sends {
    OneMore,
    Total,
}

#[distributed_lock(key = "seats:lock:<team>")]
pub(crate) async fn join(
    db: &PgPool,
    billing: &Billing,
    team: i64,
    name: &str,
    sends: Sends,
) -> Result<(), Error> {
    add_or_undo(db, billing, team, name, sends).await
}

#[distributed_lock(key = "seats:lock:<team>", on_lost = "signal")]
pub(crate) async fn join_with_signal(
    db: &PgPool,
    billing: &Billing,
    team: i64,
    name: &str,
    sends: Sends,
) -> Result<(), Error> {
    add_or_undo(db, billing, team, name, sends).await
}

async fn add_or_undo(
    db: &PgPool,
    billing: &Billing,
    team: i64,
    name: &str,
    sends: Sends,
) -> Result<(), Error> {
    sqlx::query("INSERT INTO members VALUES ($1, $2)").bind(team).bind(name).execute(db).await?;
    let sent = match sends {
        Sends::OneMore => billing.add_seats(team, 1, name).await,
        Sends::Total => {
            let count = sqlx::query_scalar("SELECT count(*) FROM members WHERE team = $1");
            billing.set_seats(team, count.bind(team).fetch_one(db).await?, 0).await
        }
    };
    if sent.is_err() {
        let undo = sqlx::query("DELETE FROM members WHERE team = $1 AND name = $2");
        undo.bind(team).bind(name).execute(db).await?;
    }
    Ok(sent?)
}

#[tokio::test]
async fn control_is_right_after_a_refusal() {
    let service @ Service { db, billing, locks } = &Service::start(Ignores::Nothing).await;
    service.next_request(Mishap::Refused);

    locks.scope_default(join(db, billing, 1, "ann", Sends::OneMore)).await.unwrap_err();

    assert_eq!(service.members_and_seats().await, (0, 0));
}

#[tokio::test]
async fn control_that_loses_its_lock_skips_the_undo() {
    let service @ Service { db, billing, .. } = &Service::start(Ignores::Nothing).await;
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    service.next_request(Mishap::Hangs);

    let joins = locks.scope_default(join(db, billing, 1, "ann", Sends::OneMore));
    let (joined, ()) = tokio::join!(joins, async {
        until("the provider is called", async || !billing.books().late.is_empty()).await;
        store.lose("seats:lock:1");
    });

    assert!(format!("{joined:?}").contains("Lost"), "{joined:?}");
    assert_eq!(service.members_and_seats().await, (1, 0));
}

#[tokio::test]
async fn control_with_signal_bills_a_seat_without_a_member_after_a_late_request() {
    for sends in [Sends::OneMore, Sends::Total] {
        let service @ Service { db, billing, locks } = &Service::start(Ignores::Nothing).await;
        service.next_request(Mishap::TimesOut);

        locks.scope_default(join_with_signal(db, billing, 1, "ann", sends)).await.unwrap_err();
        billing.deliver_late_requests();

        assert_eq!(service.members_and_seats().await, (0, 1), "{sends:?}");
    }
}
