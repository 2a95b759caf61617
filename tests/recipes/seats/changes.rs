//! The rows of the recipe's table for providers that accept only changes, followed as they are worded.

use distlock::distributed_lock;
use distlock::testing::{RaceError, Round, race_rounds};
use sqlx::PgPool;

use super::Service;
use crate::billing::{Billing, Ignores, Mishap};
use crate::printed::service::Error;
use crate::races::{number, run};

#[tokio::test]
async fn changes_with_keys_pass_every_round() {
    race(Ignores::KnownKeys).await.unwrap();
}

#[tokio::test]
async fn late_repeat_of_a_change_counts_only_if_its_key_is_forgotten() {
    for (is_forgotten, seats) in [(false, 0), (true, 1)] {
        let service @ Service { billing, .. } = &with_changes(Ignores::KnownKeys).await;
        service.next_request(Mishap::TimesOut);
        change(service, 1).await.unwrap_err();
        assert_eq!(billing.seats(1), 0, "the provider lags");
        change(service, -1).await.unwrap();
        assert_eq!(billing.books().keys.len(), 2);
        assert_eq!(billing.seats(1), 0);

        if is_forgotten {
            billing.books().keys.clear();
        }
        billing.deliver_late_requests();

        assert_eq!(billing.seats(1), seats);
    }
}

#[tokio::test]
async fn late_request_after_a_forgotten_refusal_is_found_by_its_key() {
    for is_remembered in [true, false] {
        let service @ Service { db, billing, locks } = &with_changes(Ignores::KnownKeys).await;
        service.next_request(Mishap::TimesOut);
        change(service, 1).await.unwrap_err();
        service.next_request(Mishap::Refused);
        locks.scope_default(send(db, billing)).await.unwrap_err();
        let remove_note = sqlx::query_scalar::<_, String>("DELETE FROM changes RETURNING key");
        let key = remove_note.fetch_one(db).await.unwrap();

        if is_remembered {
            billing.books().keys.push(key.clone());
        }
        billing.deliver_late_requests();

        if !is_remembered {
            assert_eq!((billing.seats(1), billing.has_applied(&key).await), (1, true));
            change(service, -1).await.unwrap();
        }
        assert_eq!(billing.seats(1), 0);
    }
}

#[tokio::test]
async fn asking_first_prevents_a_duplicate_unless_the_request_is_late() {
    for (is_late, seats) in [(false, 1), (true, 2)] {
        let service @ Service { db, billing, locks } = &with_changes(Ignores::Nothing).await;
        service.next_request(Mishap::TimesOut);
        change(service, 1).await.unwrap_err();

        if !is_late {
            billing.deliver_late_requests();
        }
        locks.scope_default(send(db, billing)).await.unwrap();
        if is_late {
            billing.deliver_late_requests();
        }

        assert_eq!(billing.seats(1), seats);
    }
}

#[tokio::test]
async fn asking_first_does_not_survive_a_lost_lock() {
    let text = race(Ignores::Nothing).await.unwrap_err().to_string();

    assert!(text.contains("in round LossUnnoticed"), "{text}");
}

/// A request and the job both send one change.
async fn race(ignores: Ignores) -> Result<usize, RaceError> {
    let Service { db, billing, locks } = &with_changes(ignores).await;
    let set_up = async || {
        run(db, "DELETE FROM changes; INSERT INTO changes (seats) VALUES (1)").await;
        billing.reset();
    };
    let sends = async |_| send(db, billing).await;
    let check = async |_, _| {
        locks.scope_default(send(db, billing)).await.unwrap();
        assert_eq!((number(db, "SELECT count(*) FROM changes").await, billing.seats(1)), (0, 1));
    };
    race_rounds(Round::ALL, set_up, sends, sends, check).await
}

async fn with_changes(ignores: Ignores) -> Service {
    let service = Service::start(ignores).await;
    let table = "CREATE TABLE changes (id bigint GENERATED ALWAYS AS IDENTITY, seats bigint,
        key text DEFAULT gen_random_uuid())";
    run(&service.db, table).await;
    service
}

async fn change(Service { db, billing, locks }: &Service, seats: i64) -> Result<(), Error> {
    run(db, &format!("INSERT INTO changes (seats) VALUES ({seats})")).await;
    locks.scope_default(send(db, billing)).await
}

#[distributed_lock(key = "seats:lock:1")]
async fn send(db: &PgPool, billing: &Billing) -> Result<(), Error> {
    let asks_first = matches!(billing.books().ignores, Ignores::Nothing);
    let read = sqlx::query_as::<_, (i64, String)>("SELECT seats, key FROM changes ORDER BY id");
    for (seats, key) in read.fetch_all(db).await? {
        if !(asks_first && billing.has_applied(&key).await) {
            billing.add_seats(1, seats, &key).await?;
        }
        sqlx::query("DELETE FROM changes WHERE key = $1").bind(key).execute(db).await?;
    }
    Ok(())
}
