//! `buffered`: a request asks for its lock only after its body has arrived.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{Next, from_fn};
use axum::routing::post as on_post;
use bytes::Bytes;
use distlock::layer::{BufferedLockLayer, Deadline, FinishLayer, LockLayer};
use distlock::{HeldLock, LockClient};
use http::{HeaderMap, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper_util::rt::TokioIo;
use testkit::http::{Connection, Version, serve};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tower_http::limit::RequestBodyLimitLayer;
use tower_http::timeout::TimeoutLayer;

use crate::kit::{Answer, Door, LONG, ask, grpc, hold, post, waiters, with_header};

// `tests/recipes` runs its `main`.
#[allow(dead_code)]
pub(crate) mod readme {
    include!("../../recipes/printed/attribute.rs");
    include!("../../recipes/printed/readme.rs");

    pub(crate) fn service(locks: &LockClient) -> Router {
        app(locks)
    }
}

const VERSIONS: [Version; 2] = [Version::Http1, Version::Http2];
const RESTOCK: &str = "/skus/7/restock";

type Frames = mpsc::UnboundedSender<io::Result<Frame<Bytes>>>;

/// Gives `request` a body that begins with "first", and ends when the sender is dropped.
pub(crate) fn upload(request: Request) -> (Request, Frames) {
    let (frames, receiver) = mpsc::unbounded_channel();
    frames.send(Ok(Frame::data("first".into()))).unwrap();
    (request.map(|_| Body::new(StreamBody::new(UnboundedReceiverStream::new(receiver)))), frames)
}

pub(crate) fn of_size(uri: &str, size: usize) -> Request {
    post(uri).map(|_| Body::from(vec![b'x'; size]))
}

async fn send(address: SocketAddr, version: Version, request: Request) -> Answer {
    let mut connection = Connection::open(address, version).await;
    Answer::read(connection.send(request).await.unwrap()).await.unwrap()
}

/// Sends the head of an HTTP/1 request with these `headers`.
pub(super) async fn send_head(address: SocketAddr, headers: &str) -> BufReader<TcpStream> {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let head = format!("POST / HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n");
    socket.write_all(head.as_bytes()).await.unwrap();
    BufReader::new(socket)
}

/// Reads the head of an HTTP/1 response, and returns its status.
pub(super) async fn next_status(socket: &mut BufReader<TcpStream>) -> u16 {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(socket.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    head.split(' ').nth(1).unwrap().parse().unwrap()
}

fn lock(locks: &LockClient) -> LockLayer {
    LockLayer::new(locks, "upload")
}

fn echo(layer: BufferedLockLayer) -> Router {
    Router::new().route("/", on_post(async |_: HeldLock, body: Bytes| body).route_layer(layer))
}

fn acquired(locks: &LockClient) -> u64 {
    locks.stats().locks.iter().map(|lock| lock.acquired).sum()
}

#[tokio::test]
async fn unfinished_request_to_the_readme_s_service_takes_no_lock() {
    let locks = LockClient::in_memory();
    let timeout =
        TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, Duration::from_millis(100));
    let address = serve(readme::service(&locks).layer(timeout)).await;
    for version in VERSIONS {
        let (request, _frames) = upload(with_header(post(RESTOCK), "content-length", "9"));

        assert_eq!(send(address, version, request).await.status, 504);
        assert_eq!(acquired(&locks), 0);
    }
}

#[tokio::test]
async fn slow_upload_to_the_readme_s_service_keeps_nobody_waiting() {
    for version in VERSIONS {
        let arrivals = Door::open();
        let door = arrivals.clone();
        let noting = from_fn(move |request, next: Next| {
            let door = door.clone();
            async move { tokio::join!(next.run(request), door.pass()).0 }
        });
        let address = serve(readme::service(&LockClient::in_memory()).layer(noting)).await;
        let (request, frames) = upload(post(RESTOCK));
        let slow = tokio::spawn(send(address, version, request));
        arrivals.wait_for_entry(1).await;

        assert_eq!(send(address, version, post(RESTOCK)).await.status, 200);

        frames.send(Ok(Frame::data(", last".into()))).unwrap();
        drop(frames);
        assert_eq!(slow.await.unwrap().text(), "first, last");
    }
}

#[tokio::test]
async fn bodies_of_waiters_do_not_block_a_connection_to_the_readme_s_service() {
    let locks = LockClient::builder().url("memory:").wait(LONG).build().unwrap();
    let connection = Connection::open(serve(readme::service(&locks)).await, Version::Http2).await;
    let held = hold(&locks, "stock:lock:7").await;

    let calls = connection.send_all((0..50).map(|_| of_size(RESTOCK, 64 * 1024)));
    let meanwhile = async {
        waiters(&locks, 50).await;
        let other_item = std::iter::once(of_size("/skus/8/restock", 64 * 1024));
        assert_eq!(connection.send_all(other_item).await, [200]);
        held.release().await.unwrap();
    };

    assert_eq!(tokio::join!(calls, meanwhile).0, [200; 50]);
}

#[tokio::test]
async fn body_past_a_limit_is_rejected_without_a_lock() {
    let locks = LockClient::in_memory();
    let layer = lock(&locks).on_rejected(|rejection| {
        assert!(!rejection.has_begun());
        let mut response = rejection.response();
        response.headers_mut().insert("x-error", rejection.error().to_string().parse().unwrap());
        response
    });
    let small = layer.clone().buffered().max_body_size(4);
    let hasty = layer.buffered().body_timeout(Duration::from_millis(50));
    for (layer, status, name, code, setting) in [
        (small, 413, "urn:distlock:body-too-large", "8", "max_body_size"),
        (hasty, 408, "urn:distlock:body-timeout", "4", "body_timeout"),
    ] {
        let address = serve(echo(layer)).await;
        for version in VERSIONS {
            let (request, _frames) = upload(post("/"));
            let answer = send(address, version, request).await;
            assert_eq!(answer.status, status);
            assert!(answer.text().contains(name), "{answer:?}");
            assert!(answer.header("x-error").unwrap().contains(setting), "{answer:?}");
        }
        let (request, _frames) = upload(grpc("/"));
        assert_eq!(send(address, Version::Http2, request).await.header("grpc-status"), Some(code));
    }
    assert_eq!(acquired(&locks), 0);
}

#[test]
fn buffered_layer_checks_its_settings_and_its_path() {
    let layer = LockLayer::new(&LockClient::in_memory(), "stock:<sku_id>");
    let (valid, invalid) = (layer.clone().buffered(), layer.lease(Duration::ZERO).buffered());

    valid.check().unwrap();
    valid.check_path("/skus/{sku_id}").unwrap();
    assert!(invalid.check().unwrap_err().to_string().contains("lease"));
    assert!(valid.check_path("/skus/{id}").unwrap_err().to_string().contains("sku_id"));
}

#[tokio::test(start_paused = true)]
async fn default_limits_are_4_mib_and_30_seconds() {
    let app = echo(lock(&LockClient::in_memory()).buffered()).layer(DefaultBodyLimit::disable());
    assert_eq!(ask(&app, of_size("/", 4 << 20)).await.status, 200);
    assert_eq!(ask(&app, of_size("/", (4 << 20) + 1)).await.status, 413);

    let ((request, _frames), begun) = (upload(post("/")), Instant::now());
    assert_eq!(ask(&app, request).await.status, 408);
    assert_eq!(begun.elapsed().as_secs(), 30);
}

#[tokio::test]
async fn limits_of_axum_and_tower_http_still_answer_413() {
    let layer = lock(&LockClient::in_memory()).buffered();
    let app = echo(layer.max_body_size(usize::MAX).body_timeout(Duration::MAX));
    for app in
        [app.clone().layer(DefaultBodyLimit::max(4)), app.layer(RequestBodyLimitLayer::new(4))]
    {
        let address = serve(app).await;
        for version in VERSIONS {
            let (request, _) = upload(post("/"));
            assert_eq!(send(address, version, request).await.status, 413);
        }
    }
}

#[tokio::test]
async fn handler_gets_the_trailers() {
    let handler = async |body: Body| {
        let body = body.collect().await.unwrap();
        (body.trailers().unwrap().clone(), body.to_bytes())
    };
    let layer = lock(&LockClient::in_memory()).buffered();
    let address = serve(Router::new().route("/", on_post(handler).route_layer(layer))).await;
    for version in VERSIONS {
        let (request, frames) = upload(with_header(post("/"), "trailer", "x-sum"));
        let mut trailers = HeaderMap::new();
        trailers.insert("x-sum", 7.into());
        frames.send(Ok(Frame::trailers(trailers))).unwrap();
        drop(frames);

        let answer = send(address, version, request).await;

        assert_eq!((answer.text(), answer.header("x-sum")), ("first", Some("7")));
    }
}

#[tokio::test]
async fn broken_body_never_looks_complete() {
    let address = serve(echo(lock(&LockClient::in_memory()).buffered())).await;
    let mut socket = send_head(address, "transfer-encoding: chunked").await;

    socket.write_all(b"5\r\nfirst\r\nnot a chunk\r\n").await.unwrap();

    assert_eq!(next_status(&mut socket).await, 400);
}

#[tokio::test]
async fn connection_can_be_upgraded() {
    let handler = async |_: HeldLock, request: Request| {
        tokio::spawn(async {
            let mut socket = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
            socket.write_u8(7).await.unwrap();
        });
        StatusCode::SWITCHING_PROTOCOLS
    };
    let layer = lock(&LockClient::in_memory()).buffered();
    let address = serve(Router::new().route("/", on_post(handler).route_layer(layer))).await;

    let mut socket = send_head(address, "connection: upgrade\r\nupgrade: test").await;

    assert_eq!(next_status(&mut socket).await, 101);
    assert_eq!(socket.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn continue_is_sent_before_the_lock_unless_the_head_is_rejected() {
    let locks = LockClient::in_memory();
    let layer = LockLayer::new(&locks, "upload:<header:x-id as u8>").wait(Duration::ZERO);
    let address = serve(echo(layer.buffered().max_body_size(5))).await;
    let _held = hold(&locks, "upload:7").await;
    let expecting = async |id: &str, length: usize| {
        let headers = format!("expect: 100-continue\r\nx-id: {id}\r\ncontent-length: {length}");
        send_head(address, &headers).await
    };

    assert_eq!(next_status(&mut expecting("7", 6).await).await, 413);
    assert_eq!(next_status(&mut expecting("seven", 5).await).await, 400);
    let mut socket = expecting("7", 5).await;
    assert_eq!(next_status(&mut socket).await, 100);
    socket.write_all(b"first").await.unwrap();
    assert_eq!(next_status(&mut socket).await, 423);
}

#[tokio::test(start_paused = true)]
async fn upload_counts_against_a_deadline_but_not_against_the_wait() {
    let locks = LockClient::in_memory();
    let app = echo(lock(&locks).wait(Duration::from_secs(5)).buffered());
    let _held = hold(&locks, "upload").await;
    let by_header = || with_header(grpc("/"), "grpc-timeout", "6500m");
    let mut by_extension = post("/");
    by_extension.extensions_mut().insert(Deadline::after(Duration::from_millis(6_500)));
    for (request, upload_seconds, answer_seconds, reason) in [
        (by_extension, 4, 6, "own deadline"),
        (by_header(), 4, 6, "own deadline"),
        (by_header(), 20, 6, "own deadline"),
        (post("/"), 4, 9, "urn:distlock:busy"),
    ] {
        let ((request, frames), begun) = (upload(request), Instant::now());
        tokio::spawn(async move {
            sleep(Duration::from_secs(upload_seconds)).await;
            drop(frames);
        });

        let answer = ask(&app, request).await;

        assert!(format!("{answer:?}").contains(reason), "{answer:?}");
        assert_eq!(begun.elapsed().as_secs(), answer_seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_is_still_arriving_is_dropped_beneath_finish() {
    let app = echo(lock(&LockClient::in_memory()).buffered()).layer(FinishLayer::new());
    let (mut request, frames) = upload(post("/"));
    // On HTTP/1, the rest of the body would be read and discarded.
    *request.version_mut() = http::Version::HTTP_2;

    tokio::time::timeout(Duration::from_secs(1), ask(&app, request)).await.unwrap_err();

    assert!(frames.is_closed());
}

#[tokio::test]
async fn excluded_and_unlocked_requests_stream_in_both_directions() {
    let locks = LockClient::in_memory();
    let layer = lock(&locks).when(|request| request.uri().path() != "/unlocked").buffered();
    let layer = layer.buffer_when(|request| request.uri().path() != "/duplex").max_body_size(4);
    let app = Router::new().route("/{name}", on_post(async |body: Body| body).route_layer(layer));
    let address = serve(app).await;
    for (path, locks_taken) in [("/unlocked", 0), ("/duplex", 1)] {
        let mut connection = Connection::open(address, Version::Http2).await;
        let (request, _frames) = upload(grpc(path));

        let mut body = connection.send(request).await.unwrap().into_body();

        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "first");
        assert_eq!(acquired(&locks), locks_taken);
    }
    assert_eq!(send(address, Version::Http2, of_size("/unary", 5)).await.status, 413);
}

#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_stalled_upload_that_is_not_buffered() {
    let layer = lock(&LockClient::in_memory()).max_hold(LONG).buffered().buffer_when(|_| false);
    let (request, _frames) = upload(post("/"));

    let answer = ask(&echo(layer).layer(FinishLayer::new()), request).await;

    assert!(answer.text().contains("urn:distlock:hold-limit"), "{answer:?}");
}
