//! No unsafe method reaches a router's fallback without its lock.

use std::time::Duration;

use axum::Router;
use axum::routing::{any, post as on_post};
use distlock::layer::{LockLayer, RequestHead};
use distlock::{HeldLock, LockClient, LockKey};
use http::StatusCode;
use tower::{Layer, ServiceBuilder};
use tower_http::trace::TraceLayer;

use crate::kit::{Door, LONG, ask, hold, post, request};

const UNSAFE: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
const SAFE: [&str; 3] = ["GET", "HEAD", "OPTIONS"];

fn lock(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "account").wait(Duration::ZERO)
}

#[tokio::test]
async fn unsafe_method_reaches_a_fallback_only_with_its_lock() {
    let locks = LockClient::in_memory();
    let inner = || Router::new().route("/credit", any(async |_: HeldLock| ()));
    let stack = ServiceBuilder::new().layer(lock(&locks)).layer(TraceLayer::new_for_http());
    for app in [
        Router::new().fallback(async |_: HeldLock| ()).layer(lock(&locks)),
        Router::new().fallback_service(inner()).layer(lock(&locks)),
        Router::new().fallback_service(stack.service(inner())),
    ] {
        for method in UNSAFE {
            assert_eq!(ask(&app, request(method, "/credit")).await.status, 200);
            let held = hold(&locks, "account").await;
            assert_eq!(ask(&app, request(method, "/credit")).await.status, 423);
            held.release().await.unwrap();
        }
    }
}

#[tokio::test]
async fn unsafe_method_without_a_key_gets_404_and_does_not_reach_the_fallback() {
    let door = Door::open();
    for template in ["stock:<sku_id>", "stock:<header:x-tenant>"] {
        let door = door.clone();
        let app = Router::new()
            .route("/skus/{sku_id}", on_post(async || ()))
            .fallback(move || async move { door.pass().await })
            .layer(LockLayer::new(&LockClient::in_memory(), template));

        for method in UNSAFE {
            assert_eq!(ask(&app, request(method, "/unknown")).await.status, 404);
        }
    }
    assert_eq!(door.entered(), 0);
}

#[tokio::test]
async fn assets_and_preflights_pass_beside_a_busy_key() {
    let locks = LockClient::in_memory();
    let app = Router::new().fallback(async || "asset").layer(lock(&locks));
    let _held = hold(&locks, "account").await;

    for method in SAFE {
        assert_eq!(ask(&app, request(method, "/logo.png")).await.status, 200);
    }
}

#[tokio::test]
async fn router_that_is_wrapped_directly_is_locked_for_every_method() {
    let locks = LockClient::in_memory();
    let wrapped = lock(&locks).layer(Router::new().route("/credit", any(async |_: HeldLock| ())));
    let app = Router::new().fallback_service(wrapped);

    for method in SAFE.into_iter().chain(UNSAFE) {
        assert_eq!(ask(&app, request(method, "/credit")).await.status, 200, "{method}");
    }
}

#[tokio::test]
async fn unknown_path_does_not_use_up_min_hold_but_the_work_of_a_fallback_does() {
    let layer = lock(&LockClient::in_memory()).min_hold(LONG);
    let missing = Router::new().fallback(async || StatusCode::NOT_FOUND).layer(layer.clone());
    let at_work = Router::new().fallback(async || ()).layer(layer);

    assert_eq!(ask(&missing, post("/wp-login.php")).await.status, 404);
    assert_eq!(ask(&at_work, post("/send")).await.status, 200);
    assert_eq!(ask(&at_work, post("/send")).await.status, 423);
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_do_not_crowd_out_the_users_of_a_route() {
    let locks = LockClient::in_memory();
    let by_function = LockLayer::with_key(&locks, |_: &RequestHead<'_>| LockKey::literal("shop"));
    for lock in [by_function, LockLayer::new(&locks, "shop")] {
        let app = Router::new().route("/buy", on_post(async || ())).layer(lock.max_waiters(5));
        let held = hold(&locks, "shop").await;
        let send = |path| {
            let app = app.clone();
            tokio::spawn(async move { ask(&app, post(path)).await.status })
        };
        let (scans, user) = ([(); 5].map(|()| send("/wp-login.php")), send("/buy"));
        tokio::time::sleep(Duration::from_secs(1)).await;

        held.release().await.unwrap();

        assert_eq!(user.await.unwrap(), 200);
        futures_util::future::join_all(scans).await;
    }
}
