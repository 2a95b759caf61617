//! The cache's recipe serves a crowd that has waited for one refill.

use std::time::Duration;

use distlock::LockClient;
use futures_util::future::join_all;
use sqlx::postgres::PgPoolOptions;
use testkit::http;
use tokio::time::sleep;
use tower::ServiceExt;

use crate::database::{Database, Gate};
use crate::instance::{LONG, until};
use crate::printed::cache;

/// Each query takes 100 ms. If the waiters read the new value one after the other, half of them would
/// exceed the recipe's `wait`.
#[tokio::test]
async fn crowd_that_waits_for_one_refill_is_served() {
    const REQUESTS: usize = 300;
    let database = Database::create().await;
    let pool = PgPoolOptions::new().max_connections(20).before_acquire(|_, _| {
        Box::pin(async {
            sleep(Duration::from_millis(100)).await;
            Ok(true)
        })
    });
    let app = cache::routes(pool.connect_with(database.options("a")).await.unwrap());
    let locks = LockClient::builder().url("memory:").lease(LONG).build().unwrap();
    database.close("a", Gate::Read).await;

    let request = |_| locks.scope_default(app.clone().oneshot(http::get("/skus/2/revenue")));
    let refill_ends = async {
        let waiting = || locks.held().waiting().iter().map(|it| it.callers()).sum::<usize>();
        until("the others wait", async || waiting() == REQUESTS - 1).await;
        database.open("a", Gate::Read).await;
    };
    let (responses, ()) = tokio::join!(join_all((0..REQUESTS).map(request)), refill_ends);

    let served = responses.into_iter().filter(|it| it.as_ref().is_ok_and(|it| it.status() == 200));
    assert_eq!(served.count(), REQUESTS);
    assert_eq!(database.number("SELECT last_value FROM builds").await, 1);
}
