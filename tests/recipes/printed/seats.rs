use std::time::Duration;

use distlock::{LockClient, LockKey, distributed_lock};
use sqlx::PgPool;

use super::{billing::Billing, service::Error};

pub async fn join(db: &PgPool, billing: &Billing, team: i64, name: &str) -> Result<(), Error> {
    // One statement adds the member and sets `changed`, which is the note.
    let join = "WITH added AS (INSERT INTO members VALUES ($1, $2) ON CONFLICT DO NOTHING
        RETURNING 1) UPDATE teams SET seats = seats + 1, version = version + 1, changed = now()
        FROM added WHERE id = $1";
    sqlx::query(join).bind(team).bind(name).execute(db).await?;
    if let Err(error) = send(db, billing, team).await {
        tracing::warn!(team, ?error, "seats not sent yet"); // Undo nothing: the job sends them.
    }
    Ok(())
}

// The lock keeps sends from overtaking each other. Cancelling this function does no harm.
#[distributed_lock(key = "seats:lock:<team>", max_hold = "10s")]
async fn send(db: &PgPool, billing: &Billing, team: i64) -> Result<(), Error> {
    let read = "SELECT seats, version, (changed < now() - interval '1 hour') IS TRUE
        FROM teams WHERE id = $1";
    let (seats, version, is_old) = sqlx::query_as(read).bind(team).fetch_one(db).await?;
    billing.set_seats(team, seats, version).await?;
    // Repeat for an hour even after a success, because an older request may still arrive.
    if is_old {
        let done = "UPDATE teams SET changed = NULL WHERE id = $1 AND version = $2";
        sqlx::query(done).bind(team).bind(version).execute(db).await?;
    }
    Ok(())
}

pub async fn repair(db: PgPool, billing: Billing) -> Result<(), String> {
    let due = "SELECT id FROM teams WHERE changed IS NOT NULL ORDER BY random()";
    let mut outcome = Ok(());
    for team in sqlx::query_scalar(due).fetch_all(&db).await.map_err(|it| it.to_string())? {
        if let Err(error) = send(&db, &billing, team).await {
            outcome = Err(format!("team {team}: {error:?}")); // The other teams go on.
        }
    }
    outcome
}

/// Call this in `main`, before `serve`.
pub fn start(locks: &LockClient, db: PgPool, billing: Billing) {
    let job = locks.job(LockKey::literal("jobs:seats")).name("seats").every(Duration::from_mins(5));
    job.max_hold(Duration::from_mins(30)).spawn(move |_| repair(db.clone(), billing.clone()));
}
