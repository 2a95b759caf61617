//! The code of the manual's page on HTTP routes, and of its recipes.

use std::fs;
use std::time::Duration;

use axum::Router;
use axum::middleware::map_response;
use axum::response::{AppendHeaders, Response};
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::{HeldLock, LockClient, LockKey};
use testkit::http::{fetch, serve};
use testkit::repository;
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;

use crate::kit::{LONG, ask, grpc, hold, post, with_header};

#[test]
fn page_shows_the_files_that_run() {
    let page = fs::read_to_string(repository().join("runtime/docs/http.md")).unwrap();

    assert!(page.contains(include_str!("../../recipes/printed/own_response.rs")));
    assert!(page.contains(include_str!("../../recipes/printed/download.rs")));
    assert!(page.contains(include_str!("../../recipes/printed/body_limits.rs")));
}

mod body_limits {
    use tower::limit::GlobalConcurrencyLimitLayer;
    use tower_http::limit::RequestBodyLimitLayer;

    use super::{LONG, LockClient, LockLayer, Router, ask, hold, on_post};
    use crate::bodies::request_bodies::of_size;
    use crate::kit::waiters;

    #[tokio::test(start_paused = true)]
    async fn at_most_200_bodies_of_one_mib_wait_whatever_their_connections() {
        let locks = LockClient::in_memory();
        let lock = LockLayer::new(&locks, "upload").wait(LONG);
        let routes = Router::new().route("/", on_post(async || ()).route_layer(lock));
        let app: Router = include!("../../recipes/printed/body_limits.rs");
        assert_eq!(ask(&app, of_size("/", (1 << 20) + 1)).await.status, 413);
        let held = hold(&locks, "upload").await;

        let mut uploads = tokio::task::JoinSet::new();
        for _ in 0..300 {
            // `axum::serve` does this for each connection.
            let connection: Router = app.clone().with_state(());
            uploads.spawn(async move { ask(&connection, of_size("/", 1_000)).await.status });
        }
        tokio::time::sleep(LONG / 2).await;

        waiters(&locks, 200).await;
        held.release().await.unwrap();
        assert_eq!(uploads.join_all().await, [200; 300]);
    }
}

mod per_user {
    use axum::Extension;

    use super::{Duration, Router, ask, hold, on_post, post};

    include!("../../../examples/recipes/per_user.rs");

    #[tokio::test]
    async fn each_user_has_a_lock_and_a_stranger_is_refused() {
        let locks = LockClient::builder().url("memory:").wait(Duration::ZERO).build().unwrap();
        let _held = hold(&locks, "user:lock:7").await;
        let app = Router::new().route("/", on_post(async || ()).route_layer(per_user(&locks)));
        let as_user = |id| app.clone().layer(Extension(User { id }));

        assert_eq!(ask(&as_user(7), post("/")).await.status, 423);
        assert_eq!(ask(&as_user(8), post("/")).await.status, 200);
        assert_eq!(ask(&app, post("/")).await.status, 401);
    }
}

mod own_response {
    use axum::middleware::{Next, from_fn};

    use super::{Duration, Router, fetch, hold, on_post, post, serve};

    include!("../../recipes/printed/own_response.rs");

    #[tokio::test]
    async fn attribute_and_layer_send_the_same_response() {
        let locks = LockClient::builder().url("memory:").wait(Duration::ZERO).build().unwrap();
        let held = hold(&locks, "stock:lock:7").await;
        let app = Router::new()
            .route("/attribute/{sku_id}", on_post(buy))
            .route("/layer/{sku_id}", on_post(async || "sold 7").route_layer(lock(&locks)))
            .layer(from_fn(move |request, next: Next| {
                let locks = locks.clone();
                async move { locks.scope_default(next.run(request)).await }
            }));
        let address = serve(super::error_format::around(app)).await;

        for path in ["/attribute/7", "/layer/7"] {
            let answer = fetch(address, post(path)).await.unwrap();
            assert_eq!(answer.status, 409);
            assert_eq!(answer.header("content-type"), Some("application/json"));
            assert_eq!(answer.text(), r#"{"error":"System busy, please retry"}"#);
        }
        held.release().await.unwrap();
        for path in ["/attribute/7", "/layer/7"] {
            assert_eq!(fetch(address, post(path)).await.unwrap().text(), "sold 7");
        }
    }
}

mod error_format {
    include!("../../../examples/recipes/error_format.rs");

    pub(super) fn around(app: Router) -> Router {
        with_error_format(app)
    }
}

#[tokio::test]
async fn one_middleware_formats_each_default_http_response_and_no_other() {
    let wait = Duration::from_millis(20);
    let locks = LockClient::builder().url("memory:").wait(wait).build().unwrap();
    let _held = hold(&locks, "sku:7").await;
    let lock = || LockLayer::new(&locks, "sku:<query:id as u8>");
    let fallback = lock().if_busy(|rejection| rejection.response().map(axum::body::Body::from));
    let edited = lock().on_rejected(|rejection| rejection.response().map(|_| "Busy"));
    let request = locks.lock(LockKey::literal("sku:7"));
    let app = Router::new()
        .route("/layer", on_post(async || ()).route_layer(lock()))
        .route("/fallback", on_post(async || ()).route_layer(fallback))
        .route("/edited", on_post(async || ()).route_layer(edited))
        .route("/handler", on_post(move || request.run(|_| async {})))
        .route("/unlocked", on_post(async |_: HeldLock| ()));
    let address = serve(error_format::around(app)).await;

    for (uri, status, reason) in [
        ("/layer?id=7", 423, "Locked"),
        ("/edited?id=7", 423, "Locked"),
        ("/handler", 423, "Locked"),
        ("/layer", 400, "Bad Request"),
        ("/unlocked", 500, "Internal Server Error"),
    ] {
        let answer = fetch(address, post(uri)).await.unwrap();
        assert_eq!(answer.status, status);
        assert_eq!(answer.text(), format!(r#"{{"error":"{reason}"}}"#));
        assert_eq!(answer.header("retry-after").is_some(), status == 423, "{uri}");
    }
    let answer = fetch(address, post("/fallback?id=7")).await.unwrap();
    assert!(answer.text().contains("urn:distlock:busy"), "{answer:?}");
    let answer = fetch(address, grpc("/layer?id=7")).await.unwrap();
    assert_eq!((answer.header("grpc-status"), answer.text()), (Some("10"), ""));
}

#[tokio::test]
async fn error_format_keeps_all_headers_but_those_of_the_old_body() {
    let locks = LockClient::in_memory();
    let _held = hold(&locks, "sku").await;
    let lock = LockLayer::new(&locks, "sku").wait(Duration::ZERO);
    let added =
        [("set-cookie", "a=1"), ("set-cookie", "b=2"), ("x-request-id", "7"), ("etag", "\"1\"")];
    let app = Router::new()
        .route("/", on_post(async || ()).route_layer(lock))
        .layer(map_response(
            move |response: Response| async move { (AppendHeaders(added), response) },
        ))
        .layer(CorsLayer::permissive())
        .layer(CompressionLayer::new());
    let address = serve(error_format::around(app)).await;

    for encoding in ["identity", "gzip"] {
        let request = with_header(post("/"), "accept-encoding", encoding);
        let answer = fetch(address, request).await.unwrap();

        assert_eq!(answer.text(), r#"{"error":"Locked"}"#);
        assert_eq!(answer.header("access-control-allow-origin"), Some("*"));
        assert_eq!(answer.header("x-request-id"), Some("7"));
        assert_eq!(answer.headers.get_all("set-cookie").iter().count(), 2);
        assert_eq!(answer.header("content-type"), Some("application/json"));
        assert_eq!((answer.header("content-encoding"), answer.header("etag")), (None, None));
    }
}

#[tokio::test]
async fn store_that_stalls_within_its_timeouts_gives_the_default_423_despite_if_busy() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let locks = LockClient::builder().url(format!("redis://{}", silent.local_addr().unwrap()));
    let locks = locks.connect_timeout(LONG).response_timeout(LONG).build().unwrap();
    let lock = LockLayer::new(&locks, "sku").wait(Duration::from_millis(100)).if_busy(|_| "mine");
    let app = Router::new().route("/", on_post(async || ()).route_layer(lock));

    let answer = ask(&app, post("/")).await;

    assert_eq!(answer.status, 423);
    assert!(answer.text().contains("urn:distlock:busy"), "{answer:?}");
}
