//! Two instances behind a real nginx.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::any;
use distlock::layer::LockLayer;
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use testkit::http::{fetch, post, request, serve};
use testkit::{Nginx, RedisServer};

use crate::instance::until;
use crate::pages::readme;

const LONG: Duration = Duration::from_secs(60);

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

    for size in [100_000, 1_000_000] {
        assert_eq!(join_all((0..10).map(|_| restock("7", size))).await, [409; 10]);
        assert_eq!(join_all((0..10).map(|_| restock("seven", size))).await, [400; 10]);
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
    let app = Router::new().route("/", any(std::future::pending::<()>).layer(lock));
    let instances = [serve(app.clone()).await, serve(app).await];
    for (method, tries) in [("PUT", "504, 504"), ("POST", "504")] {
        let settings = "proxy_read_timeout 200ms; add_header x-tries $upstream_status always;";
        let nginx = Nginx::start(&instances, settings).await;

        let answer = fetch(nginx.address(), request(method, "/")).await.unwrap();

        assert_eq!(answer.header("x-tries"), Some(tries));
    }
}
