//! Two instances behind a real nginx.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use distlock::layer::{Hold, LockLayer};
use distlock::{HeldLock, LockClient, LockKey};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use testkit::http::{fetch, get, post, request, serve};
use testkit::{Nginx, RedisServer, Store, code_block_with};
use tower_http::catch_panic::CatchPanicLayer;

use crate::instance::until;
use crate::pages::readme;

const LONG: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_uploads_do_not_disable_the_readme_s_service() {
    let redis = RedisServer::start();
    let [first, second] = [(); 2].map(|()| {
        let builder = LockClient::builder().url(redis.url()).max_waiters(2).wait(LONG).lease(LONG);
        builder.connect_timeout(LONG).response_timeout(LONG / 6).build().unwrap()
    });
    let instances = [serve(readme::service(&first)).await, serve(readme::service(&second)).await];
    let nginx = Nginx::start(&instances, "").await;
    let restock = |sku_id: &str, size| {
        let upload = post(&format!("/skus/{sku_id}/restock")).map(|_| Body::from(vec![b'x'; size]));
        let answer = fetch(nginx.address(), upload);
        async move { answer.await.unwrap().status }
    };
    let held = first.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();
    let queued = [(); 4].map(|()| tokio::spawn(restock("7", 100_000)));
    for locks in [&first, &second] {
        until("two uploads wait", async || locks.stats().locks.iter().any(|it| it.waiting == 2))
            .await;
    }

    let too_long = "7".repeat(600);
    for size in [100_000, 1_000_000] {
        assert_eq!(join_all((0..10).map(|_| restock("7", size))).await, [429; 10]);
        assert_eq!(join_all((0..10).map(|_| restock(&too_long, size))).await, [400; 10]);
    }

    assert_eq!(restock("8", 100_000).await, 200);
    held.release().await.unwrap();
    for request in queued {
        assert_eq!(request.await.unwrap(), 200);
    }
    assert_eq!(nginx.errors(), "");
}

#[tokio::test]
async fn put_is_repeated_after_the_timeout_and_post_is_not() {
    let lock = LockLayer::new(&LockClient::in_memory(), "stock").wait(LONG);
    let app = Router::new().route("/", any(pending::<()>).layer(lock));
    let instances = [serve(app.clone()).await, serve(app).await];
    for (method, tries) in [("PUT", "504, 504"), ("POST", "504")] {
        let settings = "proxy_read_timeout 200ms; add_header x-tries $upstream_status always;";
        let nginx = Nginx::start(&instances, settings).await;

        let answer = fetch(nginx.address(), request(method, "/")).await.unwrap();

        assert_eq!(answer.header("x-tries"), Some(tries));
    }
}

#[tokio::test]
async fn response_that_fails_before_its_first_byte_is_no_success_with_nginx_s_defaults() {
    for (path, status) in [("/lost-in-the-handler", 500), ("/own-error", 502)] {
        let nginx = Nginx::start(&two_instances(downloads()).await, "").await;

        let answer = fetch(nginx.address(), post(path)).await.unwrap();

        assert_eq!(answer.status, status, "{path}");
    }
}

#[tokio::test]
async fn later_cut_reaches_the_http_client_with_the_printed_settings() {
    let instances = two_instances(downloads()).await;
    let nginx = printed(instances).await;
    let control = Nginx::start(&instances, "proxy_http_version 1.0;").await;

    for path in ["/lost-before-a-row", "/lost-after-a-row"] {
        let outcome = fetch(nginx.address(), post(path)).await;

        assert!(outcome.is_err(), "{path}: {outcome:?}");
        assert_eq!(fetch(control.address(), post(path)).await.unwrap().status, 200, "{path}");
        assert_eq!(fetch(nginx.address(), get("/")).await.unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_that_the_layer_refuses_leave_the_site_up() {
    let locks = LockClient::in_memory();
    let _held = locks.lock(LockKey::literal("import")).acquire().await.unwrap();
    let lock = LockLayer::new(&locks, "import").wait(Duration::ZERO);
    for lock in [lock.clone(), lock.buffer_when(|_| false)] {
        let instances = two_instances(home().route("/import", any(async || ()).layer(lock))).await;
        let nginx = Nginx::start(&instances, "client_max_body_size 10m;").await;
        for _ in 0..10 {
            let upload = post("/import").map(|_| Body::from(vec![b'x'; 8_000_000]));

            let status = fetch(nginx.address(), upload).await.unwrap().status;

            assert_eq!(status, 423, "{}", nginx.errors());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_that_are_refused_unread_disable_the_site_except_with_the_printed_settings() {
    let import = any(async || http::StatusCode::LOCKED);
    let instances = two_instances(home().route("/uploads/import", import)).await;
    let is_up_after_an_upload = async |nginx: &Nginx| {
        let upload = post("/uploads/import").map(|_| Body::from(vec![b'x'; 2_000_000]));
        let status = fetch(nginx.address(), upload).await.unwrap().status;
        // nginx may read the refusal before it fails to send the rest of the upload.
        assert!(status == 423 || status == 502, "{status}");
        fetch(nginx.address(), get("/")).await.unwrap().status == 200
    };

    let nginx = Nginx::start(&instances, "client_max_body_size 2m;").await;
    until("nginx has marked both instances as down", async || !is_up_after_an_upload(&nginx).await)
        .await;

    let nginx = printed(instances).await;
    until("each instance has broken off an upload", async || {
        assert!(is_up_after_an_upload(&nginx).await, "{}", nginx.errors());
        instances.iter().all(|it| nginx.errors().contains(&format!("http://{it}/uploads/")))
    })
    .await;
}

#[tokio::test]
async fn two_panics_disable_the_site_unless_they_are_caught() {
    async fn panic() {
        panic!("a bug");
    }
    let app =
        home().route("/panic", any(panic).layer(LockLayer::new(&LockClient::in_memory(), "stock")));
    for (app, statuses) in
        [(app.clone(), [502; 3]), (app.layer(CatchPanicLayer::new()), [500, 500, 200])]
    {
        let nginx = printed(two_instances(app).await).await;

        for (request, status) in
            [post("/panic"), post("/panic"), get("/")].into_iter().zip(statuses)
        {
            assert_eq!(fetch(nginx.address(), request).await.unwrap().status, status);
        }
    }
}

/// nginx with the configuration of "Behind a proxy".
async fn printed(instances: [SocketAddr; 2]) -> Nginx {
    let page = include_str!("../../examples/recipes/README.md");
    let site = code_block_with(page, "proxy_http_version");
    Nginx::with_site(|address| {
        let replace = |site: String, (printed, ours): (&str, String)| {
            assert!(site.contains(printed), "{printed}");
            site.replace(printed, &ours)
        };
        let [first, second] = instances.map(|it| it.to_string());
        let addresses = [
            ("listen 80;", format!("listen {address};")),
            ("app1:3000", first),
            ("app2:3000", second),
        ];
        addresses.into_iter().fold(site.to_owned(), replace)
    })
    .await
}

async fn two_instances(app: Router) -> [SocketAddr; 2] {
    [serve(app.clone()).await, serve(app).await]
}

fn home() -> Router {
    Router::new().route("/", any(async || "welcome"))
}

/// A site whose streamed responses fail in the ways that their paths name.
fn downloads() -> Router {
    let store = Store::memory();
    let lock = LockLayer::new(&store.client(), "export").hold(Hold::UntilBodyEnd);
    let lose = move |held: HeldLock| async move {
        store.remove(held.key()).await;
        held.extend(LONG).await.unwrap_err();
    };
    let rows = |count| stream::repeat_with(|| io::Result::Ok("row\n")).take(count);
    let lost_after = |count| {
        let lose = lose.clone();
        any(async move |held: HeldLock| {
            let losing = stream::once(lose(held).then(|()| pending()));
            Body::from_stream(rows(count).chain(losing))
        })
    };
    let downloads = Router::new()
        .route("/lost-before-a-row", lost_after(0))
        .route("/lost-after-a-row", lost_after(1))
        .route(
            "/own-error",
            any(async || Body::from_stream(stream::iter([Err::<&str, _>("broken")]))),
        )
        .route(
            "/lost-in-the-handler",
            any(async move |held: HeldLock| lose(held).map(|()| Body::from_stream(rows(1))).await),
        );
    home().merge(downloads.route_layer(lock))
}
