//! The manual's producer releases its lock once its gRPC client has left or vanished.
//!
//! The connection is in memory, so that time can be paused and the printed durations apply.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use distlock::tasks::LockScope;
use distlock::{LockClient, LockKey, distributed_lock};
use futures_util::{StreamExt, stream};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::{Request, Response, Result, Status, Streaming};

use crate::grpc::streams::ITEM;
use crate::kit::{Door, grpc};
use crate::shop::proto::Item;
use crate::shop::proto::stock_server::{Stock, StockServer};

include!("../../recipes/printed/grpc_producer.rs");

#[tokio::test(start_paused = true)]
async fn closing_a_quiet_stream_releases_its_lock() {
    let mut call = Call::start(Server::builder()).await;
    call.stay_connected(HOUR).await;
    assert!(call.is_locked().await);

    call.replies = None;
    call.stay_connected(SECOND).await;

    assert!(!call.is_locked().await);
}

#[tokio::test(start_paused = true)]
async fn write_ends_under_the_lock_although_the_stream_was_closed() {
    let mut call = Call::start(Server::builder()).await;
    for _ in 0..2 {
        call.changes.send(ITEM).await.unwrap();
    }
    call.writes.wait_for_entry(1).await;

    call.replies = None;
    call.stay_connected(HOUR).await;
    assert!(call.is_locked().await);
    call.writes.let_in(2);
    call.stay_connected(SECOND).await;

    assert_eq!((call.writes.finished(), call.is_locked().await), (1, false));
}

#[tokio::test(start_paused = true)]
async fn only_keepalive_releases_the_lock_of_a_vanished_client() {
    let printed = include!("../../recipes/printed/grpc_keepalive.rs");
    for (server, stays_locked) in [(printed, false), (Server::builder(), true)] {
        let mut call = Call::start(server).await;
        call.stay_connected(HOUR).await;
        assert!(call.is_locked().await, "a quiet client that answers pings keeps its lock");

        // Nothing polls the connection now, so it stays open and answers nothing.
        sleep(51 * SECOND).await;

        assert_eq!(call.is_locked().await, stays_locked);
    }
}

/// A call whose response comes from `feed`.
struct Call {
    locks: LockClient,
    changes: mpsc::Sender<Item>,
    writes: Door,
    connection: h2::client::Connection<DuplexStream>,
    /// Keeps the connection open after the call has ended.
    _requests: h2::client::SendRequest<bytes::Bytes>,
    replies: Option<h2::RecvStream>,
}

impl Call {
    async fn start(mut server: Server) -> Self {
        let (locks, writes) = (LockClient::in_memory(), Door::closed());
        let ((changes, source), (near, far)) = (mpsc::channel(2), duplex(4096));
        let arguments = Mutex::new(Some((source, Db(writes.clone()))));
        let shop = StockServer::new(Shop { locks: locks.clone(), arguments });
        let incoming = stream::iter([io::Result::Ok(far)]).chain(stream::pending());
        tokio::spawn(server.add_service(shop).serve_with_incoming(incoming));

        let (mut requests, mut connection) = h2::client::handshake(near).await.unwrap();
        let request = grpc("http://localhost/shop.Stock/Import").map(drop);
        let (response, _) = requests.send_request(request, true).unwrap();
        let replies = tokio::select! {
            response = response => Some(response.unwrap().into_body()),
            ended = &mut connection => panic!("the connection has ended: {ended:?}"),
        };
        Self { locks, changes, writes, connection, _requests: requests, replies }
    }

    async fn stay_connected(&mut self, time: Duration) {
        timeout(time, &mut self.connection).await.expect_err("the connection stays open");
    }

    async fn is_locked(&self) -> bool {
        self.locks.holder(LockKey::literal("feed:lock:7")).await.unwrap().is_some()
    }
}

struct Shop {
    locks: LockClient,
    arguments: Mutex<Option<(mpsc::Receiver<Item>, Db)>>,
}

#[tonic::async_trait]
impl Stock for Shop {
    type ImportStream = ReceiverStream<Result<Item>>;

    async fn sell(&self, _: Request<Item>) -> Result<Response<Item>> {
        Err(Status::unimplemented("sell"))
    }

    async fn audit(&self, _: Request<Item>) -> Result<Response<Item>> {
        Err(Status::unimplemented("audit"))
    }

    async fn import(&self, _: Request<Streaming<Item>>) -> Result<Response<Self::ImportStream>> {
        let (changes, db) = self.arguments.lock().unwrap().take().unwrap();
        self.locks.scope_default(feed(7, changes, db)).await.map(Response::new)
    }
}

/// A database whose writes wait for the test.
struct Db(Door);

impl Db {
    async fn write(&self, _: Item) -> Result<()> {
        self.0.pass().await;
        Ok(())
    }
}

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
