//! The function with which `migrating.md` keeps the key of a hand-written lock.

use std::time::Duration;

use distlock::{LockClient, LockErrorKind};
use futures_util::FutureExt;
use testkit::{RedisServer, patient};

use crate::pages::blocks;

include!("printed/existing_key.rs");

#[test]
fn page_prints_the_code_that_runs() {
    let printed = include_str!("printed/existing_key.rs").to_owned();
    assert!(blocks("runtime/docs/migrating.md", "rust").contains(&printed));
}

#[tokio::test]
async fn lock_of_the_old_code_keeps_the_function_out() {
    let server = RedisServer::start();
    let locks = patient(server.url()).build().unwrap();
    let mut old = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    // A template would encode the slash, and so name another key.
    let (merchant, key) = ("eu/shop", "LOCK_eu/shop_7");

    redis::cmd("SET").arg(&[key, "old", "NX", "PX", "3600000"]).exec(&mut old).unwrap();
    let error = locks.scope_default(capture(merchant, 7)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);

    redis::cmd("DEL").arg(key).exec(&mut old).unwrap();
    let retry = async || locks.scope_default(capture(merchant, 7)).await.is_ok();
    crate::instance::until("the function runs", retry).await;
}

#[tokio::test(start_paused = true)]
async fn slow_payment_outlives_its_lock() {
    let locks = LockClient::in_memory();
    let holder = async || locks.holder(LockKey::literal("LOCK_shop_7")).await.unwrap();
    let mut payment = Box::pin(locks.scope_default(capture("shop", 7)));
    assert!(payment.as_mut().now_or_never().is_none());
    assert!(holder().await.is_some());

    tokio::time::sleep(Duration::from_secs(31)).await;

    assert!(holder().await.is_none());
    payment.await.unwrap();
}

#[tokio::test]
async fn longest_wait_outlasts_the_lock_of_the_old_code() {
    #[distributed_lock(key = "old", wait = "365d")]
    async fn wait_for_it() -> Result<(), LockError> {
        Ok(())
    }
    let server = RedisServer::start();
    let locks = patient(server.url()).build().unwrap();
    let mut old = redis::Client::open(server.url()).unwrap().get_connection().unwrap();

    // Longer than the default `wait`.
    redis::cmd("SET").arg(&["old", "old", "NX", "PX", "4000"]).exec(&mut old).unwrap();

    locks.scope_default(wait_for_it()).await.unwrap();
}

mod hang_up {
    use std::cell::Cell;
    use std::time::Duration;

    use axum::{Router, routing::post};
    use distlock::{LockClient, layer::FinishLayer};
    use testkit::http;
    use tokio::time::{sleep, timeout};
    use tower::ServiceExt;

    thread_local!(static CAPTURES: Cell<u32> = const { Cell::new(0) });

    /// The printed code, with a slow provider in place of its `tokio::task::yield_now`.
    mod with_provider {
        include!("printed/existing_key.rs");

        mod tokio {
            pub(super) mod task {
                pub(crate) use crate::existing_key::hang_up::provider as yield_now;
            }
        }

        pub(super) async fn handler() -> Result<(), LockError> {
            capture("shop", 7).await
        }
    }

    pub(crate) async fn provider() {
        CAPTURES.set(CAPTURES.get() + 1);
        sleep(Duration::from_secs(5)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn late_retry_during_a_payment_is_refused_only_with_finish_layer() {
        let bare = Router::new().route("/", post(with_provider::handler));
        let finishing = bare.clone().layer(FinishLayer::new());
        for (app, status, captures) in [(bare, 200, 2), (finishing, 423, 1)] {
            let locks = LockClient::in_memory();
            let request = || locks.scope_default(app.clone().oneshot(http::post("/")));

            timeout(Duration::from_secs(1), request()).await.unwrap_err();
            assert_eq!(request().await.unwrap().status(), 423);
            // The key of a dropped function is free by now, but the provider has not answered.
            sleep(Duration::from_secs(3)).await;

            assert_eq!(request().await.unwrap().status(), status);
            assert_eq!(CAPTURES.take(), captures);
        }
    }
}
