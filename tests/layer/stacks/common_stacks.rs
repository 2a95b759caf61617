//! The layers in one `ServiceBuilder` with those of tower and tower-http, on axum and tonic.

use axum::Router;
use axum::body::Bytes;
use axum::middleware::{Next, from_fn};
use axum::routing::post as on_post;
use distlock::layer::{FinishLayer, LockLayer};
use distlock::{HeldLock, LockClient};
use futures_util::future::join_all;
use http::{HeaderValue, StatusCode};
use testkit::http::{Connection, Version, serve};
use tonic::transport::Server;
use tower::ServiceBuilder;
use tower::limit::GlobalConcurrencyLimitLayer;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::compression::CompressionLayer;
use tower_http::cors::CorsLayer;
use tower_http::decompression::RequestDecompressionLayer;
use tower_http::limit::RequestBodyLimitLayer;
use tower_http::timeout::TimeoutLayer;
use tower_http::trace::TraceLayer;
use tower_http::validate_request::ValidateRequestHeaderLayer;

use crate::grpc::calls::{Probe, connect, incoming};
use crate::kit::{Answer, Door, LONG, ask, post, request};
use crate::stock::CountRequest;
use crate::stock::stock_server::StockServer;

/// The common layers around `$inner`. A macro, since the type is too long to name.
macro_rules! around {
    ($inner:expr) => {
        ServiceBuilder::new()
            .layer(TraceLayer::new_for_http())
            .layer(CatchPanicLayer::new())
            .layer(RequestBodyLimitLayer::new(1024))
            .layer(CorsLayer::permissive())
            .layer(ValidateRequestHeaderLayer::accept("text/plain"))
            .layer(timeout())
            .layer($inner)
    };
}

fn timeout() -> TimeoutLayer {
    TimeoutLayer::with_status_code(StatusCode::GATEWAY_TIMEOUT, LONG)
}

fn lock() -> LockLayer {
    LockLayer::new(&LockClient::in_memory(), "layer:<path>")
}

#[tokio::test]
async fn axum_takes_the_stack() {
    let routes = Router::new().route("/", on_post(async |_: HeldLock, body: String| body));
    let transaction = from_fn(|request, next: Next| next.run(request));
    for app in [
        routes.clone().layer(around!(lock())),
        routes.layer(around!(FinishLayer::new()).layer(lock().buffered()).layer(transaction)),
    ] {
        let address = serve(app).await;
        for version in [Version::Http1, Version::Http2] {
            let preflight = request("OPTIONS", "/");
            for (request, text) in [(preflight, ""), (post("/").map(|_| "7".into()), "7")] {
                let mut connection = Connection::open(address, version).await;
                let answer = Answer::read(connection.send(request).await.unwrap()).await.unwrap();
                assert_eq!((answer.status, answer.text()), (StatusCode::OK, text));
            }
        }
    }
}

#[tokio::test]
async fn tonic_takes_the_stack() {
    let (address, incoming) = incoming().await;
    let stack = around!(FinishLayer::new()).layer(lock().buffered());
    let server = Server::builder().layer(stack).add_service(StockServer::new(Probe(Door::open())));
    tokio::spawn(server.serve_with_incoming(incoming));

    let reply = connect(address).await.count(CountRequest {}).await.unwrap();

    assert!(reply.metadata().contains_key("x-key"));
}

#[tokio::test]
async fn compressed_bodies_pass_in_both_directions() {
    let stack = ServiceBuilder::new()
        .layer(CompressionLayer::new())
        .layer(RequestDecompressionLayer::new())
        .layer(FinishLayer::new())
        .layer(lock().buffered());
    let echo = on_post(async |_: HeldLock, body: String| body);
    let address = serve(Router::new().route("/", echo).layer(stack)).await;
    let text = "one item, ".repeat(1000);

    for version in [Version::Http1, Version::Http2] {
        let send = async |gzip_header, body: Bytes| {
            let mut request = post("/").map(|_| body.into());
            request.headers_mut().insert(gzip_header, HeaderValue::from_static("gzip"));
            let mut connection = Connection::open(address, version).await;
            Answer::read(connection.send(request).await.unwrap()).await.unwrap()
        };
        let compressed = send("accept-encoding", text.clone().into()).await;
        assert_eq!(compressed.header("content-encoding"), Some("gzip"));
        assert_eq!(send("content-encoding", compressed.body).await.text(), text);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrency_limit_beneath_finish_counts_handlers_whose_clients_have_left() {
    let door = Door::closed();
    let at_door = door.clone();
    let handler = on_post(move || async move { at_door.pass().await }).route_layer(lock());
    let app = Router::new()
        .route("/{id}", handler)
        .layer(GlobalConcurrencyLimitLayer::new(4))
        .layer(FinishLayer::new())
        .layer(timeout());

    for round in 0..10 {
        let requests = (0..4).map(|number| ask(&app, post(&format!("/{round}-{number}"))));
        assert!(join_all(requests).await.iter().all(|answer| answer.status == 504));
    }

    assert_eq!((door.inside(), door.most()), (4, 4));
}
