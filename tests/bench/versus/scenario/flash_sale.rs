//! A flash sale: four instances of a shop on axum sell one item, and Redis is a millisecond away.
//!
//! A sale reads the stock and writes it, which takes two round trips under the lock.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::post;
use distlock::layer::LockLayer;
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;
use tower::ServiceExt;

use super::with_contestant;
use crate::bench::Bench;
use crate::clock::now_ns;
use crate::contestant::{Contestant, Guard, Name, connection};
use crate::figures::Figures;
use crate::job::Job;
use crate::statistics::{max, percentile};
use crate::{distance, station};

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    let window_ms = bench.options.pick(4_000, 1_000);
    let url = distance::url_behind(Duration::from_millis(1), bench.server.port());
    let mut figures = Figures::new(scenario);
    bench.take_turns(&[Name::Distlock, Name::Raw, Name::Rslock], |bench, name, round| {
        bench.server.ask(&format!("SET {STOCK} {ITEMS}"));
        let job = Job::new(scenario, name, &url).with("window_ms", window_ms);
        let outcome = round.run(bench, &vec![job; INSTANCES]);
        let waits: Vec<_> = outcome.rows("sale").map(|row| row[0] / 1e6).collect();
        let left = bench.server.ask(&format!("GET {STOCK}"));
        assert_eq!(left.trim().parse(), Ok(ITEMS - waits.len()), "each item is sold once");
        let sales = waits.len() as f64;
        if let Some(commands) = outcome.commands {
            figures.add(name, "commands/sale", commands / sales);
            return;
        }
        let took_ns = max(&outcome.rows("took_ns").map(|row| row[0]).collect::<Vec<_>>());
        figures.add(name, "sales/s", sales * 1e9 / took_ns);
        figures.add(name, "wait p50 ms", percentile(&waits, 0.5));
        figures.add(name, "wait p99 ms", percentile(&waits, 0.99));
    });
    figures.print();
}

pub(super) fn work(job: &Job) {
    with_contestant(job, |contestant| async {
        let shop = shop(contestant, connection::connect(&job.url).await);
        station::ready();
        let begun_ns = now_ns();
        let until_ns = begun_ns + job.setting("window_ms") * 1_000_000;
        let buyers: JoinSet<_> = (0..BUYERS).map(|_| buy_until(shop.clone(), until_ns)).collect();
        let waits = buyers.join_all().await;
        station::report("took_ns", &[(now_ns() - begun_ns) as f64]);
        waits.iter().flatten().for_each(|wait_ns| station::report("sale", &[*wait_ns as f64]));
    });
}

fn shop(contestant: Contestant, stock: MultiplexedConnection) -> Router {
    let route = match contestant {
        Contestant::Distlock(locks) => {
            post(sell).route_layer(LockLayer::new(locks.client(), "bench:lock:0").buffered())
        }
        other => post(sell).route_layer(from_fn_with_state(Arc::new(other), lock_by_hand)),
    };
    Router::new().route("/buy", route).with_state(stock)
}

async fn lock_by_hand(
    State(locks): State<Arc<Contestant>>,
    request: Request,
    next: Next,
) -> Response {
    let guard = match &*locks {
        Contestant::Raw(raw) => Guard::Raw(raw.hold_when_free(0).await),
        other => other.hold(0).await,
    };
    let response = next.run(request).await;
    locks.release(guard).await;
    response
}

async fn sell(State(mut stock): State<MultiplexedConnection>) {
    let left: usize = stock.get(STOCK).await.expect("the server runs");
    let () = stock.set(STOCK, left - 1).await.expect("the server runs");
}

/// Buys one item after the other, and returns how long each answer took.
async fn buy_until(shop: Router, until_ns: u64) -> Vec<u64> {
    let mut waits = Vec::new();
    while now_ns() < until_ns {
        let asked_ns = now_ns();
        let request = Request::post("/buy").body(Body::empty()).expect("a valid request");
        let Ok(response) = shop.clone().oneshot(request).await;
        assert!(response.status().is_success(), "{response:?}");
        waits.push(now_ns() - asked_ns);
    }
    waits
}

const INSTANCES: usize = 4;
/// In each instance.
const BUYERS: usize = 16;
const ITEMS: usize = 1_000_000;
const STOCK: &str = "bench:stock";
