//! An import whose gRPC client has left runs on. It must keep neither its key nor its connection for good.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::routing::{MethodRouter, post as on_post};
use distlock::layer::{FinishLayer, LockLayer};
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, SendStream};
use http::{StatusCode, Version};
use testkit::eventually;
use tokio::io::duplex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};
use tonic::codec::Codec;
use tonic::transport::Server;
use tonic::{Code, Streaming};
use tonic_prost::ProstCodec;

use crate::kit::{Door, LONG, ask, grpc, hold};
use crate::shop::Seen;
use crate::shop::proto::Item;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_that_blocks_its_thread_waits_one_lease_and_gets_the_data_and_then_the_error() {
    let check = async |stack: Stack| {
        let (locks, door, calls) = (LockClient::in_memory(), Door::closed(), Door::closed());
        let ((tell, mut told), gate) = (unbounded_channel(), door.clone());
        let import = move |body: Body| async move {
            gate.pass().await;
            let begun = Instant::now();
            // Without the timeout, a failure of this test would hang its runtime.
            let seen = block_in_place(|| Handle::current().block_on(timeout(LONG / 2, rows(body))));
            tell.send((seen, begun.elapsed())).unwrap();
        };
        // The server's call waits at this door until it is dropped.
        let at_door = calls.clone();
        let watched = from_fn(move |request, next: Next| {
            let door = at_door.clone();
            async move { tokio::join!(door.pass(), next.run(request)).1 }
        });
        let channel = connect(stack.around(on_post(import), &locks).layer(watched)).await;
        let (_response, mut sender) = open(&channel, IMPORT).await;
        sender.send_data(ROW, false).unwrap();
        door.wait_for_entry(1).await;

        sender.send_reset(Reason::CANCEL);
        eventually("the server drops the call", LONG, async || calls.inside() == 0).await;
        door.let_in(1);

        let (seen, waited) = told.recv().await.unwrap();
        assert_eq!(seen, Ok(vec![Seen::Row, Seen::Error(Code::Aborted)]), "{stack:?}");
        assert!(waited >= LEASE, "{stack:?}: {waited:?}");
        locks.lock(LockKey::literal("import")).wait(LONG).run(async |_| ()).await.unwrap();
    };

    join_all([Stack::OneLayer, Stack::TwoLayers, Stack::Exempt].map(check)).await;
}

#[tokio::test(start_paused = true)]
async fn cancelled_import_does_not_stall_the_other_calls_of_its_connection() {
    for stack in [Stack::OneLayer, Stack::TwoLayers] {
        let (locks, door) = (LockClient::in_memory(), Door::closed());
        let sell = on_post(async |_: Bytes| StatusCode::CREATED);
        let sell = sell.route_layer(LockLayer::new(&locks, "sell"));
        let channel = connect(stack.around(not_reading(&door), &locks).route(SELL, sell)).await;
        let (_response, mut sender) = open(&channel, IMPORT).await;
        sender.send_data(vec![0; 2 * MIB].into(), false).unwrap();
        sleep(SECOND).await;

        sender.send_reset(Reason::CANCEL);

        let is_served = async |_| {
            let (response, mut sender) = open(&channel, SELL).await;
            sender.send_data(ROW, true).unwrap();
            timeout(SECOND, response).await.is_ok_and(|it| it.unwrap().status() == 201)
        };
        assert_eq!(join_all((0..20).map(is_served)).await, [true; 20], "{stack:?}");
        assert_eq!(door.inside(), 1, "the import runs on");
    }
}

/// The layer reads the chunk that shows that the body is larger, and no further one.
#[tokio::test(start_paused = true)]
async fn only_a_grpc_call_is_read_after_its_client_has_left_and_up_to_4_mib_in_all() {
    const CHUNK: usize = MIB / 16;
    for (stack, version, expected) in [
        (Stack::OneLayer, Version::HTTP_2, [MIB, 4 * MIB + CHUNK]),
        (Stack::Exempt, Version::HTTP_2, [0, 0]),
        // That is no gRPC call, so it gets its lock only after 4 MiB.
        (Stack::OneLayer, Version::HTTP_11, [4 * MIB + CHUNK; 2]),
    ] {
        let (locks, door) = (LockClient::in_memory(), Door::closed());
        let (app, read) = (stack.around(not_reading(&door), &locks), Arc::new(AtomicUsize::new(0)));
        let counter = Arc::clone(&read);
        let chunks = stream::iter(0..).then(async |number| {
            sleep(if number == 16 { SECOND } else { Duration::ZERO }).await;
            io::Result::Ok(Bytes::from(vec![0; CHUNK]))
        });
        let chunks = chunks.inspect(move |_| _ = counter.fetch_add(CHUNK, SeqCst));
        let mut request = grpc(IMPORT).map(|_| Body::from_stream(chunks));
        *request.version_mut() = version;
        let held = hold(&locks, "import").await;
        let release = async {
            sleep(SECOND / 2).await;
            held.release().await.unwrap();
        };
        tokio::join!(timeout(2 * SECOND, ask(&app, request)), release).0.unwrap_err();
        let before = read.load(SeqCst);

        sleep(SECOND).await;

        assert_eq!([before, read.load(SeqCst)], expected, "{stack:?} {version:?}");
        assert_eq!(door.inside(), 1, "the import runs on");
    }
}

/// An inner `FinishLayer` lets the handler outlive the time in which the layer reads ahead.
#[tokio::test(start_paused = true)]
async fn later_reader_gets_what_was_read_ahead_and_then_the_end_or_the_error() {
    for stack in [Stack::OneLayer, Stack::TwoLayers] {
        for end in [Seen::End, Seen::Error(Code::Aborted)] {
            let (tell, mut told) = unbounded_channel();
            let import = move |body: Body| async move {
                sleep(2 * SECOND).await;
                tell.send(rows(body).await).unwrap();
            };
            let import = on_post(import).layer(FinishLayer::new());
            let channel = connect(stack.around(import, &LockClient::in_memory())).await;
            let (_response, mut sender) = open(&channel, IMPORT).await;
            sender.send_data(ROW, false).unwrap();
            sleep(SECOND / 2).await;

            sender.send_data(ROW, end == Seen::End).unwrap();
            sleep(SECOND / 4).await;
            sender.send_reset(Reason::CANCEL);

            assert_eq!(told.recv().await.unwrap(), [Seen::Row, Seen::Row, end], "{stack:?}");
        }
    }
}

/// The lock layers around an import.
#[derive(Clone, Copy, Debug)]
enum Stack {
    /// One layer, whose `buffer_when` excludes the call.
    Exempt,
    OneLayer,
    TwoLayers,
}

impl Stack {
    fn around(self, import: MethodRouter, locks: &LockClient) -> Router {
        let lock = |key| LockLayer::new(locks, key).lease(LEASE);
        let app = Router::new().route(IMPORT, import);
        match self {
            Self::Exempt => app.route_layer(lock("import").buffer_when(|_| false)),
            Self::OneLayer => app.route_layer(lock("import")),
            Self::TwoLayers => app.route_layer(lock("import")).route_layer(lock("tenant")),
        }
    }
}

/// A handler that keeps its body unread while it waits at `door`.
fn not_reading(door: &Door) -> MethodRouter {
    let door = door.clone();
    on_post(move |request: Request| async move {
        door.pass().await;
        drop(request);
    })
}

/// Reads `body` as a method of tonic does.
async fn rows(body: Body) -> Vec<Seen> {
    let decoder = ProstCodec::<Item, Item>::default().decoder();
    let (mut rows, mut seen) = (Streaming::new_request(decoder, body, None, None), Vec::new());
    let last = loop {
        match rows.message().await {
            Ok(Some(_)) => seen.push(Seen::Row),
            Ok(None) => break Seen::End,
            Err(status) => break Seen::Error(status.code()),
        }
    };
    seen.push(last);
    seen
}

/// Serves `app` on one connection, whose window holds 1 MiB. It is in memory, so that time can be paused.
async fn connect(app: Router) -> SendRequest<Bytes> {
    let (near, far) = duplex(MIB);
    let incoming = stream::iter([io::Result::Ok(far)]).chain(stream::pending());
    let window = u32::try_from(MIB).unwrap();
    let mut server =
        Server::builder().initial_connection_window_size(window).initial_stream_window_size(window);
    tokio::spawn(server.add_routes(app.into()).serve_with_incoming(incoming));
    let (channel, connection) = h2::client::handshake(near).await.unwrap();
    tokio::spawn(connection);
    channel
}

async fn open(channel: &SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = grpc(&format!("http://localhost{path}")).map(drop);
    channel.clone().ready().await.unwrap().send_request(request, false).unwrap()
}

const IMPORT: &str = "/shop.Stock/Import";
const SELL: &str = "/shop.Stock/Sell";

/// An empty message, with its length prefix.
const ROW: Bytes = Bytes::from_static(&[0; 5]);

const LEASE: Duration = Duration::from_secs(4);
const SECOND: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
