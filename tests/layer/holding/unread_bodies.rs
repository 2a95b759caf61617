//! If its client leaves, a handler that has its lock runs on for one lease. It is cancelled if it needs more of
//! its body. These handlers have not seen the end of their bodies.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Multipart, Request};
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::BodyExt;
use testkit::Store;
use tokio::time::{sleep, timeout};
use tonic::Streaming;
use tonic::codec::Codec;
use tonic_prost::ProstCodec;

use crate::bodies::request_bodies::upload;
use crate::kit::{Door, ask, freed, grpc, post, with_header};
use crate::shop::proto::Item;

#[tokio::test(start_paused = true)]
async fn grpc_import_that_commits_at_its_last_message_runs_on() {
    let read = async |request: Request| {
        let decoder = ProstCodec::<Item, Item>::default().decoder();
        let mut rows = Streaming::new_request(decoder, request.into_body(), None, None);
        rows.message().await.unwrap().unwrap();
    };
    let mut request = sending(grpc(PATH), vec![vec![0; 5]]);
    *request.version_mut() = http::Version::HTTP_2;

    expect_whole_transfer(|lock| lock, request, read).await;
}

#[tokio::test(start_paused = true)]
async fn handler_that_has_read_a_large_multipart_runs_on() {
    let read = async |request: Request| {
        let mut form = Multipart::from_request(request, &()).await.unwrap();
        while let Some(mut field) = form.next_field().await.unwrap() {
            while field.chunk().await.unwrap().is_some() {}
        }
    };
    let head = b"--b\r\ncontent-disposition: form-data; name=\"file\"\r\n\r\n";
    let chunks = vec![head.to_vec(), vec![0; 5 * MIB], b"\r\n--b--\r\n".to_vec()];
    let request = with_header(post(PATH), "content-type", "multipart/form-data; boundary=b");

    expect_whole_transfer(|lock| lock, sending(request, chunks), read).await;
}

#[tokio::test(start_paused = true)]
async fn handler_that_skips_the_rest_of_its_body_runs_on() {
    let read = async |request: Request| drop(request.into_body().frame().await);

    expect_whole_transfer(|lock| lock, sending(post(PATH), vec![vec![0; MIB]; 6]), read).await;
}

#[tokio::test(start_paused = true)]
async fn handler_that_ignores_an_exempt_body_runs_on() {
    let request = post(PATH).map(|_| Body::from("{}"));

    expect_whole_transfer(|lock| lock.buffer_when(|_| false), request, async |_| ()).await;
}

/// Given an error, this handler would commit a part of its upload.
#[tokio::test(start_paused = true)]
async fn handler_that_needs_more_of_its_body_is_cancelled() {
    for pause_before_reading in [Duration::ZERO, 2 * SECOND] {
        let (store, door) = (Store::memory(), Door::open());
        let commit = door.clone();
        let careless = move |body: Body| async move {
            sleep(pause_before_reading).await;
            let mut chunks = body.into_data_stream();
            while let Some(Ok(_)) = chunks.next().await {}
            commit.pass().await;
        };
        let lock = LockLayer::new(&store.client(), "account");
        let app = Router::new().route(PATH, on_post(careless).route_layer(lock));
        let (request, frames) = upload(post(PATH));
        frames.send(Ok(Frame::data(vec![0; 5 * MIB].into()))).unwrap();

        timeout(SECOND, ask(&app, request)).await.unwrap_err();
        drop(frames);

        // Longer than the settling time, and shorter than the lease.
        sleep(5 * SECOND).await;
        freed(&store, "account").await;
        assert_eq!(door.entered(), 0);
    }
}

/// A multipart parser reads again without yielding, while it still has fields in its own buffer.
#[tokio::test(start_paused = true)]
async fn handler_that_works_through_a_partial_multipart_never_commits() {
    let (store, door) = (Store::memory(), Door::open());
    let commit = door.clone();
    let careless = move |mut form: Multipart| async move {
        while let Ok(Some(field)) = form.next_field().await {
            let Ok(_) = field.bytes().await else { break };
            sleep(SECOND / 10).await;
        }
        commit.pass().await;
    };
    let lock = LockLayer::new(&store.client(), "account");
    let app = Router::new().route(PATH, on_post(careless).route_layer(lock));
    let app = app.layer(axum::extract::DefaultBodyLimit::disable());
    let request = with_header(post(PATH), "content-type", "multipart/form-data; boundary=b");
    let (request, frames) = upload(request);
    let head = b"\r\n--b\r\ncontent-disposition: form-data; name=\"row\"\r\n\r\n";
    for _ in 0..90 {
        frames.send(Ok(Frame::data([&head[..], &[0; 50_000]].concat().into()))).unwrap();
    }

    timeout(SECOND + SECOND / 20, ask(&app, request)).await.unwrap_err();
    frames.send(Err(std::io::ErrorKind::ConnectionReset.into())).unwrap();

    sleep(5 * SECOND).await;
    freed(&store, "account").await;
    assert_eq!(door.entered(), 0);
}

/// Sends `request` to a handler that will `read` it, debit, wait and credit. The client leaves during that wait.
async fn expect_whole_transfer<F: Future<Output = ()> + Send>(
    configure: fn(LockLayer) -> LockLayer,
    request: Request,
    read: impl Fn(Request) -> F + Clone + Send + Sync + 'static,
) {
    let (store, door) = (Store::memory(), Door::closed());
    let between = door.clone();
    let transfer = move |request| async move {
        read(request).await;
        between.pass().await;
    };
    let lock = configure(LockLayer::new(&store.client(), "account"));
    let app = Router::new().route(PATH, on_post(transfer).route_layer(lock));
    let app = app.layer(axum::extract::DefaultBodyLimit::disable());

    timeout(SECOND, ask(&app, request)).await.unwrap_err();

    sleep(5 * SECOND).await;
    assert!(store.owner_of("account").await.is_some());
    door.let_in(1);
    freed(&store, "account").await;
    assert_eq!((door.entered(), door.finished()), (1, 1));
}

/// Gives `request` a body of these `chunks`, whose end is still on its way.
fn sending(request: Request, chunks: Vec<Vec<u8>>) -> Request {
    let chunks = stream::iter(chunks).map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk)));
    request.map(|_| Body::from_stream(chunks.chain(stream::pending())))
}

const PATH: &str = "/shop.Stock/Import";
const SECOND: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
