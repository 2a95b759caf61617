//! A body that breaks off before the lock never reaches its handler, unless the request names an offset.

use std::io;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn};
use axum::routing::{MethodRouter, post as on_post};
use bytes::Bytes;
use distlock::LockClient;
use distlock::layer::Hold;
use futures_util::StreamExt;
use http::Version;
use testkit::http::{fetch, serve};
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;
use tower::ServiceBuilder;
use tower_http::decompression::RequestDecompressionLayer;
use tower_http::limit::RequestBodyLimitLayer;

use super::request_bodies::{next_status, of_size, send_head, upload};
use super::stalled_uploads::{HOUR, MIB, SECOND, lock, over_http_2, sent, stalled_after};
use crate::kit::{Answer, Door, ask, hold, post, waiters, with_header};

/// A file that each request rewrites with as much of its body as arrives.
#[derive(Clone, Default)]
struct File(Arc<Mutex<Vec<u8>>>);

impl File {
    fn app(&self, mount: impl FnOnce(MethodRouter<Self>) -> MethodRouter<Self>) -> Router {
        let rewrite = async |State(file): State<Self>, body: Body| {
            file.0.lock().unwrap().clear();
            let mut chunks = body.into_data_stream();
            while let Some(Ok(chunk)) = chunks.next().await {
                file.0.lock().unwrap().extend_from_slice(&chunk);
            }
        };
        Router::new().route("/", mount(on_post(rewrite))).with_state(self.clone())
    }

    fn size(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

fn start(app: &Router, request: Request) -> tokio::task::JoinHandle<Answer> {
    let app = app.clone();
    tokio::spawn(async move { ask(&app, request).await })
}

#[tokio::test(start_paused = true)]
async fn dead_upload_does_not_overwrite_what_its_retry_has_stored() {
    let (file, lock) = (File::default(), lock(&LockClient::in_memory()));
    let apps =
        [file.app(|it| it.layer(lock.clone())), file.app(|it| it.layer(lock.clone().buffered()))];
    for app in apps {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            for (link_closes, status, name) in
                [(false, 408, "distlock:body-timeout"), (true, 400, "distlock:body-incomplete")]
            {
                let (mut request, frames) = upload(post("/"));
                *request.version_mut() = version;
                let dead = start(&app, request);
                sleep(5 * SECOND).await;
                assert_eq!(ask(&app, of_size("/", 100_000)).await.status, 200);

                if link_closes {
                    frames.send(Err(io::ErrorKind::ConnectionReset.into())).unwrap();
                }
                let dead = dead.await.unwrap();

                assert_eq!((file.size(), dead.status.as_u16()), (100_000, status));
                assert!(dead.text().contains(name), "{dead:?}");
            }
        }
    }
}

#[tokio::test]
async fn dead_upload_whose_socket_closes_late_does_not_overwrite_what_its_retry_has_stored() {
    let (file, arrivals) = (File::default(), Door::open());
    let door = arrivals.clone();
    let noting = from_fn(move |request, next: Next| {
        let door = door.clone();
        async move { tokio::join!(next.run(request), door.pass()).0 }
    });
    let app = file.app(|it| it.layer(lock(&LockClient::in_memory())));
    let address = serve(app.layer(noting)).await;
    let mut dead = send_head(address, "content-length: 100000").await;
    dead.write_all(&[0; 1000]).await.unwrap();
    arrivals.wait_for_entry(1).await;
    assert_eq!(fetch(address, of_size("/", 100_000)).await.unwrap().status, 200);

    dead.shutdown().await.unwrap();

    let status = next_status(&mut dead).await;
    assert_eq!((file.size(), status), (100_000, 400));
}

#[tokio::test(start_paused = true)]
async fn stream_that_breaks_off_while_it_waits_does_not_reach_its_handler() {
    let (file, locks) = (File::default(), LockClient::in_memory());
    let app = file.app(|it| it.layer(lock(&locks).hold(Hold::UntilBodyEnd).wait(HOUR)));
    let held = hold(&locks, "upload").await;
    let (request, frames) = upload(over_http_2(post("/"), Body::empty()));
    let stream = start(&app, request);
    waiters(&locks, 1).await;

    frames.send(Err(io::ErrorKind::ConnectionReset.into())).unwrap();
    sleep(SECOND).await;
    held.release().await.unwrap();

    assert_eq!((stream.await.unwrap().status.as_u16(), file.size()), (400, 0));
}

#[tokio::test(start_paused = true)]
async fn resumable_upload_that_falls_silent_keeps_what_it_has_sent() {
    for (name, value) in [("upload-offset", "0"), ("content-range", "bytes 0-1999999/2000000")] {
        let file = File::default();
        let app = file.app(|it| it.layer(lock(&LockClient::in_memory())));

        ask(&app, with_header(post("/"), name, value).map(|_| stalled_after(MIB))).await;

        assert_eq!(file.size(), MIB, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn body_above_an_outer_limit_gets_413_although_it_would_be_decompressed_under_the_lock() {
    let stack = ServiceBuilder::new()
        .layer(RequestBodyLimitLayer::new(1000))
        .layer(lock(&LockClient::in_memory()))
        .layer(RequestDecompressionLayer::new());
    let app = Router::new().route("/", on_post(async |_: Bytes| ())).layer(stack);

    assert_eq!(ask(&app, post("/").map(|_| sent(600, 1, 400, SECOND))).await.status, 200);
    assert_eq!(ask(&app, post("/").map(|_| sent(600, 1, 401, SECOND))).await.status, 413);
}
