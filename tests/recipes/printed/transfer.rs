use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use distlock::distributed_lock;
use sqlx::PgPool;

use super::service::Error;

pub fn routes(db: PgPool) -> Router {
    let handler = async |State(db), Path((id, from, to, cents)): Path<(String, i64, i64, u32)>| {
        let status = |is_sent| if is_sent { StatusCode::OK } else { StatusCode::CONFLICT };
        send(&db, &id, from, to, cents).await.map(status)
    };
    Router::new().route("/transfers/{id}/{from}/{to}/{cents}", post(handler)).with_state(db)
}

#[distributed_lock(keys = ["account:lock:<from>", "account:lock:<to>"], on_lost = "signal")]
pub async fn send(db: &PgPool, id: &str, from: i64, to: i64, cents: u32) -> Result<bool, Error> {
    // A return before the commit rolls back. A frozen process keeps its rows until the timeout.
    let mut tx = db.begin().await?;
    sqlx::query("SET LOCAL idle_in_transaction_session_timeout = '5s'").execute(&mut *tx).await?;
    let record = sqlx::query("INSERT INTO transfers VALUES ($1) ON CONFLICT DO NOTHING").bind(id);
    if record.execute(&mut *tx).await?.rows_affected() == 0 {
        return Ok(true); // A retry of a transfer that was made.
    }
    let mut changes = [(from, -i64::from(cents)), (to, i64::from(cents))];
    changes.sort(); // All transactions lock their rows in one order.
    for (account, change) in changes {
        let add = "UPDATE accounts SET cents = cents + $2 WHERE id = $1 AND cents + $2 >= 0";
        let add = sqlx::query(add).bind(account).bind(change);
        if add.execute(&mut *tx).await?.rows_affected() == 0 {
            return Ok(false); // Too little money, or no such account.
        }
    }
    tx.commit().await?;
    Ok(true)
}
