//! An axum route under a `LockLayer`, called without a server. The service `post` sends it request bodies.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Request, StatusCode};
use axum::routing::any;
use distlock::layer::{FinishLayer, Hold, LockLayer};
use futures_util::{FutureExt, StreamExt, stream};
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

use crate::instance::Instance;
use crate::program::Program;
use crate::time::seconds;
use crate::work::{answer, write};

/// What the handler is to do, as an extension of its request.
#[derive(Clone, Copy)]
struct Order {
    key: u32,
    asked: Instant,
    time: Duration,
}

pub(super) async fn serve(it: Instance) {
    let program = it.program;
    let layer = LockLayer::new(&it.locks, "stock:<key>");
    let layer = if program.is("stream") { layer.hold(Hold::UntilBodyEnd) } else { layer };
    let app = Router::new().route("/{key}", any(move |request| handle(program, request)));
    let app = if program.is("buffered") {
        app.route_layer(layer.buffered())
    } else {
        app.route_layer(layer)
    };
    let app = if program.is("finish") { app.layer(FinishLayer::new()) } else { app };
    it.arrivals(move |it| call(it, app.clone())).await;
}

async fn handle(program: Program, request: Request<Body>) -> Result<Body, StatusCode> {
    let Order { key, asked, time } = *request.extensions().get().expect("each call has an order");
    if program.is("stream") {
        let frame = write(key, asked, time).map(|()| Ok::<_, Infallible>("done"));
        return Ok(Body::from_stream(stream::once(frame)));
    }
    request.into_body().collect().await.map_err(|_| StatusCode::BAD_REQUEST)?;
    if program.is("long-poll") && time > program.work * 13 / 10 {
        sleep(seconds(30)).await;
    } else {
        write(key, asked, time).await;
    }
    Ok(Body::empty())
}

async fn call(mut it: Instance, app: Router) {
    let (program, key, time) = (it.program, it.draw_key(), it.draw_work());
    let mut patience = it.draw_patience(program.is("leave"));
    if program.is("long-poll") {
        patience = program.work * 2 + seconds(3);
    }
    let order = Order { key, asked: Instant::now(), time };
    let mut request = Request::builder().uri(format!("/{key}")).extension(order);
    let mut body = Body::empty();
    if program.service == "post" {
        let (count, size) = if program.is("large") { (6, CHUNK.len()) } else { (2, 1_000) };
        let stalls = it.rng.u32(..10) == 0 && !["plain", "leave"].contains(&program.way);
        let chunks = stream::iter(1..=count).then(move |number| async move {
            sleep(if stalls && number == count { seconds(60) } else { time / 8 }).await;
            Ok::<_, Infallible>(Bytes::from_static(&CHUNK[..size]))
        });
        request = request.method("POST").header("content-length", count * size);
        body = Body::from_stream(chunks);
    }
    if program.is("expect") {
        request = request.header("expect", "100-continue");
    }
    let response = app.oneshot(request.body(body).expect("the request is valid"));
    answer("served", patience, async {
        let Ok(response) = response.await;
        let is_ok = response.status().is_success();
        response.into_body().collect().await.ok().filter(|_| is_ok).map(drop).ok_or(())
    })
    .await;
}

static CHUNK: [u8; 1 << 20] = [0; 1 << 20];
