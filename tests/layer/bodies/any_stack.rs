//! The rules for bodies hold wherever the lock stands among layers that change the type of a body.

use axum::Router;
use axum::routing::post as on_post;
use distlock::LockClient;
use distlock::layer::LockLayer;
use tokio::time::{sleep, timeout};
use tower::ServiceBuilder;
use tower::limit::GlobalConcurrencyLimitLayer;
use tower_http::decompression::RequestDecompressionLayer;
use tower_http::limit::RequestBodyLimitLayer;

use super::stalled_uploads::{MIB, SECOND, count, lock, over_http_2, sent, stalled_after, start};
use crate::kit::{Door, ask, grpc, holds, post};

/// A router for each order of the four layers, with that order's name.
fn every_order(lock: &LockLayer) -> Vec<(&'static str, Router)> {
    let limit = RequestBodyLimitLayer::new(10 * MIB);
    let (unzip, slots) = (RequestDecompressionLayer::new(), GlobalConcurrencyLimitLayer::new(9));
    let mut routers = Vec::new();
    macro_rules! orders {
        ([$($outer:ident)*] $a:ident $b:ident $c:ident $d:ident) => {
            orders!([$($outer)* $a] $b $c $d);
            orders!([$($outer)* $b] $a $c $d);
            orders!([$($outer)* $c] $a $b $d);
            orders!([$($outer)* $d] $a $b $c);
        };
        ([$($outer:ident)*] $a:ident $b:ident $c:ident) => {
            orders!([$($outer)* $a] $b $c);
            orders!([$($outer)* $b] $a $c);
            orders!([$($outer)* $c] $a $b);
        };
        ([$($outer:ident)*] $a:ident $b:ident) => {
            orders!([$($outer)* $a $b]);
            orders!([$($outer)* $b $a]);
        };
        ([$($layer:ident)*]) => {
            let stack = ServiceBuilder::new()$(.layer(Clone::clone(&$layer)))*;
            let router = Router::new().route("/", on_post(count)).layer(stack);
            routers.push((stringify!($($layer)*), router));
        };
    }
    let lock = lock.clone();
    orders!([] limit unzip slots lock);
    routers
}

#[tokio::test(start_paused = true)]
async fn stalled_upload_blocks_no_buyer_in_any_order_of_layers() {
    let locks = LockClient::in_memory();
    let orders = every_order(&lock(&locks));
    assert_eq!(orders.len(), 24);
    let mut blocked = Vec::new();
    for (order, app) in orders {
        // Beyond 4 MiB, the upload has the lock, and loses it when it is ten seconds behind.
        for (size, buyer_comes_after) in [(3, SECOND), (5 * MIB, 9 * SECOND)] {
            let stalled = start(&app, stalled_after(size));
            sleep(buyer_comes_after).await;

            if start(&app, sent(1, 1, 1, SECOND / 10)).await.unwrap().text() != "2" {
                blocked.push((order, size));
            }

            stalled.abort();
            sleep(20 * SECOND).await;
        }
    }

    assert_eq!(blocked, []);
}

#[tokio::test(start_paused = true)]
async fn handler_of_a_request_without_a_body_runs_on_behind_decompression() {
    let lock = lock(&LockClient::in_memory());
    for lock in [lock.clone(), lock.buffer_when(|_| false)] {
        let door = Door::closed();
        let at_door = door.clone();
        let route = on_post(async move || at_door.pass().await).layer(lock);
        let app = Router::new().route("/", route).layer(RequestDecompressionLayer::new());
        timeout(SECOND, ask(&app, post("/"))).await.unwrap_err();

        door.let_in(1);
        sleep(SECOND).await;

        assert_eq!(door.finished(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn content_type_of_grpc_takes_no_lock_on_a_plain_route_in_any_order_of_layers() {
    let locks = LockClient::in_memory();
    for (order, app) in every_order(&lock(&locks)) {
        let stalled = async move { ask(&app, over_http_2(grpc("/"), stalled_after(0))).await };
        let stalled = tokio::spawn(stalled);
        sleep(SECOND).await;

        assert_eq!(holds(&locks), 0, "{order}");
        stalled.abort();
    }
}
