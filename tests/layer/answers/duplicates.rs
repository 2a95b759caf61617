//! Duplicates wait in the layer's queue: what can refuse them, and what they hold up meanwhile.

use std::time::Duration;

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::settings::LockOptions;
use distlock::{LockClient, LockKey};
use tokio::time::{Instant, sleep};
use tower::ServiceExt;
use tower::limit::ConcurrencyLimit;

use crate::kit::{ask, post};

const SECOND: Duration = Duration::from_secs(1);

/// How many of three concurrent requests are served, if the layer has the options `of_layer`, and the
/// handler locks `key` with the options `of_handler`.
async fn served(of_layer: LockOptions, key: &'static str, of_handler: LockOptions) -> usize {
    let client = LockClient::in_memory();
    let lock = client.lock(LockKey::literal(key)).options(of_handler);
    let method = on_post(move || lock.run(|_| sleep(SECOND / 10)))
        .route_layer(LockLayer::new(&client, "user").options(of_layer));
    let app = Router::new().route("/", method);

    let answers = futures_util::future::join_all((0..3).map(|_| ask(&app, post("/")))).await;

    answers.iter().filter(|answer| answer.status.is_success()).count()
}

#[tokio::test(start_paused = true)]
async fn try_lock_or_max_waiters_beneath_a_layer_never_sees_a_duplicate() {
    let none = LockOptions::new;
    for key in ["user", "another"] {
        assert_eq!(served(none(), key, none().wait(Duration::ZERO)).await, 3, "{key}");
        assert_eq!(served(none(), key, none().max_waiters(0)).await, 3, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn min_hold_beneath_a_layer_only_delays_a_duplicate() {
    let (none, start) = (LockOptions::new, Instant::now());

    assert_eq!(served(none(), "user", none().min_hold(SECOND)).await, 3);
    assert_eq!(start.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn wait_of_zero_or_max_waiters_on_the_layer_refuses_a_duplicate() {
    let none = LockOptions::new;
    for (of_layer, expected) in
        [(none().wait(Duration::ZERO), 1), (none().max_waiters(0), 1), (none().max_waiters(1), 2)]
    {
        assert_eq!(served(of_layer, "user", none().wait(Duration::ZERO)).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn hot_key_stalls_other_keys_unless_max_waiters_is_below_the_concurrency_limit() {
    for (max_waiters, is_stalled) in [(50, true), (10, false)] {
        let lock = LockLayer::new(&LockClient::in_memory(), "user:<id>").wait(600 * SECOND);
        let routes = Router::new()
            .route("/{id}", on_post(|| sleep(SECOND)).route_layer(lock.max_waiters(max_waiters)));
        let app = ConcurrencyLimit::new(routes, 32);
        for _ in 0..50 {
            tokio::spawn(app.clone().oneshot(post("/hot")));
        }
        sleep(SECOND / 10).await;
        let start = Instant::now();

        assert!(ask(&app, post("/other")).await.status.is_success());

        assert_eq!(start.elapsed() > SECOND, is_stalled, "{:?}", start.elapsed());
    }
}
