//! The page's table of recipes by faults: a test for each cell.

use std::thread;

use testkit::{RedisServer, http};

use crate::database::Gate::{Commit, Member, Read, Receipt, Row, Write};
use crate::database::{Cable, Database};
use crate::instance::Layers::{self, AsPrinted, WithoutFinish};
use crate::instance::{Instance, LONG, Settings, until};
use crate::pages;
use crate::trial::Moment::{self, At, BothHaveRead};
use crate::trial::Work::{self, Cache, Cart, Fenced, Payment, RedisStock, Seats, Stock};
use crate::trial::{Fault, Trial};

/// Makes a module for each row, with a test for each fault.
macro_rules! rows {
    ($($name:ident: $title:literal, $work:expr, $prefix:literal, $layers:expr, $moments:expr;)+) => {$(
        mod $name {
            use super::*;

            rows! {
                @ ($title, $work, $prefix, $layers, $moments)
                hang_up HangUp "hang-up",
                timeout Timeout "timeout",
                killed Killed "killed",
                frozen Frozen "frozen",
                key_deleted KeyDeleted "key deleted",
                redis_emptied RedisEmptied "Redis emptied",
                redis_silent RedisSilent "Redis silent",
                reply_lost ReplyLost "reply lost",
                two_primaries TwoPrimaries "two primaries"
            }
        }
    )+};
    (@ $row:tt $($test:ident $fault:ident $column:literal),+) => {$(
        #[test]
        fn $test() {
            check($row, Fault::$fault, $column);
        }
    )+};
}

// A control needs only the moment at which it fails.
rows! {
    stock: "**stock**", Stock, "", AsPrinted, SALE;
    stock_without_finish: "stock without `FinishLayer`", Stock, "", WithoutFinish, &[BothHaveRead];
    stock_with_token: "**stock with a token**", Fenced, "", AsPrinted, SALE;
    control_stock_lock: "stock, lock alone", Stock, "/lock-alone", WithoutFinish, &[At(Write)];
    control_stock_finish: "stock, lock and `FinishLayer`", Stock, "/lock-alone", AsPrinted, &[At(Commit)];
    control_stock_no_stamp: "stock, token in the write only", Stock, "/no-stamp", WithoutFinish, &[BothHaveRead];
    control_stock_no_owner: "stock, stamp without the owner", Fenced, "/no-owner", WithoutFinish, &[BothHaveRead];
    cart: "**cart**", Cart, "", AsPrinted, &[At(Write), BothHaveRead, At(Row), At(Commit)];
    control_cart: "cart, locks and a transaction", Cart, "/lock-alone", WithoutFinish, &[At(Commit)];
    redis_stock: "**stock in Redis**", RedisStock, "", AsPrinted, &[At(Write), BothHaveRead];
    control_redis_stock: "stock in Redis, lock alone", RedisStock, "/lock-alone", WithoutFinish, &[At(Write)];
    cache: "**cache**", Cache, "", AsPrinted, &[At(Read), At(Write)];
    control_cache: "cache, lock alone", Cache, "/lock-alone", WithoutFinish, &[At(Write)];
    payment: "**payment**", Payment, "", AsPrinted, &[At(Write), At(Commit), At(Receipt)];
    control_payment: "payment, lock alone", Payment, "/lock-alone", WithoutFinish, &[At(Commit)];
    seats: "**seats**", Seats, "", AsPrinted, JOIN;
    control_seats: "seats, undo and `FinishLayer`", Seats, "/undo", AsPrinted, JOIN;
    control_seats_signal: "seats, undo, `FinishLayer` and `signal`", Seats, "/signal", AsPrinted, JOIN;
}

const SALE: &[Moment] = &[At(Write), BothHaveRead, At(Commit)];
const JOIN: &[Moment] = &[At(Member), At(Write)];

/// Runs the fault at each moment. The page must show the worst outcome, in bold if it is wrong.
fn check(
    (title, work, prefix, layers, moments): (&str, Work, &'static str, Layers, &[Moment]),
    fault: Fault,
    column: &str,
) {
    let outcomes: Vec<_> = thread::scope(|scope| {
        let start = |&moment| {
            let trial = Trial { work, prefix, layers, fault, moment };
            let thread = thread::Builder::new().name(format!("{trial:?}"));
            thread.spawn_scoped(scope, move || trial.run()).unwrap()
        };
        let trials: Vec<_> = moments.iter().map(start).collect();
        trials.into_iter().map(|trial| trial.join().unwrap()).collect()
    });

    let worst = outcomes.iter().max().unwrap();
    let is_finished = layers == AsPrinted && matches!(fault, Fault::HangUp | Fault::Timeout);
    let is_wrong = match (prefix, work) {
        ("", RedisStock) | ("/no-owner", _) => fault == Fault::TwoPrimaries,
        ("", _) => false,
        _ => !is_finished,
    };
    assert_eq!(worst.is_wrong, is_wrong, "{moments:?}: {outcomes:?}");
    let cell = if worst.is_wrong { format!("**{}**", worst.text) } else { worst.text.clone() };
    assert_eq!(cell, pages::cell(title, column), "{moments:?}: {outcomes:?}");
}

#[tokio::test]
async fn cache_is_filled_though_every_client_gives_up() {
    let (database, _servers) = clients_give_up(AsPrinted).await;

    until("it is filled", async || database.number("SELECT cents FROM revenue").await == 100).await;
    assert_eq!(database.number("SELECT last_value FROM builds").await, 1);
}

#[tokio::test]
async fn control_cache_without_finish_is_never_filled() {
    let (database, _servers) = clients_give_up(WithoutFinish).await;

    until("the queries have ended", async || database.is_done_with("a").await).await;
    assert_eq!(database.number("SELECT count(*) FROM revenue").await, 0);
    assert_eq!(database.number("SELECT last_value FROM builds").await, CLIENTS);
}

/// One client after another asks for the cached value, and hangs up before the slow query ends.
async fn clients_give_up(layers: Layers) -> (Database, (Instance, RedisServer)) {
    let (database, redis) = (Database::create().await, RedisServer::start());
    let url = database.url("a", &Cable::lay().await);
    let settings = Settings {
        redis: redis.url(),
        database: url,
        data: None,
        layers,
        lease: LONG,
        timeout: LONG,
    };
    let instance = Instance::start(settings).await;
    database.close("a", Read).await;
    for client in 1..=CLIENTS {
        let request = instance.send(http::get("/skus/2/revenue"));
        instance.has_requests(1).await;
        let queries = if layers == AsPrinted { 1 } else { client };
        until("the slow query runs", async || database.waiting("a").await == queries).await;
        request.abort();
        instance.has_requests(0).await;
    }
    database.open("a", Read).await;
    (database, (instance, redis))
}

const CLIENTS: i64 = 3;
