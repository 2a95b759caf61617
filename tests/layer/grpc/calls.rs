//! The layer around services of tonic, seen by a client of tonic.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use distlock::layer::{FinishLayer, Hold, LockLayer, LockService};
use distlock::{HeldLock, LockClient, LockError, LockKey, distributed_lock};
use testkit::{Store, unique_key, woken_within};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::server::NamedService;
use tonic::service::LayerExt;
use tonic::transport::server::Router;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Response, Status};
use tower::{Layer, ServiceBuilder};

use crate::kit::{Door, LONG, QUEUED, SOON, connected, freed, hold, waiters};
use crate::stock::stock_client::StockClient;
use crate::stock::stock_server::{Stock, StockServer};
use crate::stock::{CountReply, CountRequest, DeductReply, DeductRequest};

/// A service that reports the key of the lock that it runs under.
#[derive(Clone)]
pub(crate) struct Probe(pub(crate) Door);

#[tonic::async_trait]
impl Stock for Probe {
    async fn deduct(&self, _: Request<DeductRequest>) -> Result<Response<DeductReply>, Status> {
        self.0.pass().await;
        Ok(Response::new(DeductReply { deducted: true, left: 0 }))
    }

    async fn count(&self, request: Request<CountRequest>) -> Result<Response<CountReply>, Status> {
        let held = HeldLock::of_request(request.extensions())?;
        let mut response = Response::new(CountReply { items: 1 });
        response.metadata_mut().insert("x-key", held.key().parse().unwrap());
        Ok(response)
    }
}

/// Binds a free port, and returns its address and its incoming connections.
pub(crate) async fn incoming() -> (SocketAddr, TcpListenerStream) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    (listener.local_addr().unwrap(), TcpListenerStream::new(listener))
}

async fn serve(router: Router) -> SocketAddr {
    let (address, incoming) = incoming().await;
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    address
}

type Client = StockClient<tonic::transport::Channel>;

pub(crate) async fn connect(address: SocketAddr) -> Client {
    StockClient::connect(format!("http://{address}")).await.unwrap()
}

fn of_tenant<T>(message: T, tenant: &'static str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("x-tenant", tenant.parse().unwrap());
    request
}

fn deduct() -> Request<DeductRequest> {
    of_tenant(DeductRequest { sku_id: 7, quantity: 1 }, "north")
}

fn count() -> Request<CountRequest> {
    of_tenant(CountRequest {}, "north")
}

fn layer(client: &LockClient, prefix: &str) -> LockLayer {
    LockLayer::new(client, format!("{prefix}:<header:x-tenant>"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whole_server_and_single_service_can_be_locked() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let lock = layer(&store.client(), &prefix);
    let service = || StockServer::new(Probe(Door::open()));
    let direct: LockService<StockServer<Probe>> = lock.layer(service());
    let stack = ServiceBuilder::new().layer(lock.clone()).layer(FinishLayer::new());
    let (around_all, incoming) = incoming().await;
    let router = Server::builder().layer(lock.clone()).add_service(service());
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    let addresses = [
        around_all,
        serve(Server::builder().add_service(lock.named_layer(service()))).await,
        serve(Server::builder().add_service(direct)).await,
        serve(Server::builder().add_service(stack.service(service()))).await,
    ];
    for address in addresses {
        let response = connect(address).await.count(count()).await.unwrap();
        assert_eq!(response.metadata().get("x-key").unwrap(), &format!("{prefix}:north"));
    }
    assert_eq!(LockService::<StockServer<Probe>>::NAME, "stock.Stock");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_is_a_status_that_says_when_to_try_again() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let lock = layer(&connected(&store).await, &prefix).wait(QUEUED);
    let service = lock.named_layer(StockServer::new(Probe(Door::open())));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;
    let holder = store.builder().lease(LONG).build().unwrap();
    let _held = hold(&holder, &format!("{prefix}:north")).await;

    let status = client.count(count()).await.unwrap_err();

    assert_eq!(status.code(), Code::Aborted, "{status:?}");
    assert!(status.message().starts_with("This resource is in use, or was used too recently"));
    assert_eq!(reason(&status), "BUSY");
    let delay = retry_delay(&status).unwrap();
    assert!(delay > LONG / 2 && delay <= LONG, "{delay:?}");

    let missing = client.count(CountRequest {}).await.unwrap_err();
    assert_eq!(missing.code(), Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadline_of_the_call_is_the_answer_when_it_cuts_the_wait() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let service =
        layer(&store.client(), &prefix).named_layer(StockServer::new(Probe(Door::open())));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;
    let _held = hold(&store.client(), &format!("{prefix}:north")).await;

    // The timers of client and transport run out 20 milliseconds later; on a busy machine they may
    // be first now and then.
    let mut statuses = Vec::new();
    for _ in 0..10 {
        let mut request = count();
        request.set_timeout(Duration::from_millis(300));
        let status = client.count(request).await.unwrap_err();
        if status.message().contains("own deadline") {
            assert_eq!(status.code(), Code::DeadlineExceeded);
            return;
        }
        statuses.push(status);
    }
    panic!("never the layer's answer: {statuses:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_is_dropped_frees_the_lock_when_its_method_ends() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let door = Door::closed();
    let lock = layer(&store.client(), &prefix);
    let service = lock.named_layer(StockServer::new(Probe(door.clone())));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;
    let key = format!("{prefix}:north");
    let asked = tokio::spawn(async move { client.deduct(deduct()).await });
    door.wait_for_entry(1).await;
    assert!(store.owner_of(&key).await.is_some());

    asked.abort();
    assert!(asked.await.is_err());
    door.let_in(1);

    freed(&store, &key).await;
    assert_eq!(door.finished(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_lost_in_mid_call_is_aborted_with_an_unknown_outcome() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let door = Door::closed();
    let lock = layer(&store.client(), &prefix).lease(Duration::from_millis(1_500));
    let service = lock.named_layer(StockServer::new(Probe(door.clone())));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;
    let asked = tokio::spawn(async move { client.deduct(deduct()).await });
    door.wait_for_entry(1).await;

    store.remove(&format!("{prefix}:north")).await;

    let status = woken_within(SOON, asked).await.unwrap().unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Aborted);
    assert_eq!(reason(&status), "LOST");
    assert!(status.message().contains("is unknown"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_held_until_the_body_ends_is_free_when_the_call_is_over() {
    let (store, prefix) = (Store::redis(), unique_key("layer"));
    let lock = layer(&store.client(), &prefix).hold(Hold::UntilBodyEnd);
    let service = lock.named_layer(StockServer::new(Probe(Door::open())));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;
    for _ in 0..10 {
        client.deduct(deduct()).await.unwrap();
        assert_eq!(store.owner_of(&format!("{prefix}:north")).await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn method_that_demands_its_lock_says_how_to_mount_it() {
    let service = StockServer::new(Probe(Door::open()));
    let mut client = connect(serve(Server::builder().add_service(service)).await).await;

    let status = client.count(count()).await.unwrap_err();

    assert_eq!(status.code(), Code::Internal);
    assert_eq!(status.message(), "The lock of this route is not set up correctly.");
}

#[tokio::test]
async fn error_of_a_lock_becomes_a_status() {
    let client = LockClient::in_memory();
    let other = LockKey::literal("layer:status");
    let _held = client.lock(other.clone()).acquire().await.unwrap();
    let refused = |wait| client.lock(other.clone()).wait(wait).acquire();
    let error: LockError = refused(Duration::ZERO).await.unwrap_err();

    let status = Status::from(error);

    assert_eq!(status.code(), Code::Aborted);
    assert_eq!(reason(&status), "BUSY");
    assert!(!status.message().contains("layer:status"), "keys are nobody's business");
    let invalid = client.lock(LockKey::literal("")).acquire().await.unwrap_err();
    assert_eq!(Status::from(invalid).code(), Code::InvalidArgument);
    let _: Arc<dyn std::error::Error> = Arc::new(status);
}

/// A service whose methods have the attribute. `deduct` needs a second lock half-way.
struct Annotated {
    locks: LockClient,
    door: Door,
}

#[tonic::async_trait]
impl Stock for Annotated {
    #[distributed_lock(key = "stock:<request.get_ref().sku_id>", client = self.locks, wait = "60s")]
    async fn deduct(
        &self,
        request: Request<DeductRequest>,
    ) -> Result<Response<DeductReply>, Status> {
        self.door.pass().await;
        self.count(count()).await?;
        Ok(Response::new(DeductReply { deducted: true, left: request.get_ref().quantity }))
    }

    #[distributed_lock(key = "count", client = self.locks)]
    async fn count(&self, _: Request<CountRequest>) -> Result<Response<CountReply>, Status> {
        Ok(Response::new(CountReply { items: 1 }))
    }
}

#[tokio::test]
async fn shutdown_forbids_the_retry_of_an_annotated_method_only_if_it_has_begun() {
    // Without a grace period the method is dropped. With one, it gets its second lock and ends.
    for grace in [Duration::ZERO, LONG] {
        let (locks, door) = (LockClient::in_memory(), Door::closed());
        let service = StockServer::new(Annotated { locks: locks.clone(), door: door.clone() });
        let client = connect(serve(Server::builder().add_service(service)).await).await;
        let pushback = || {
            let mut client = client.clone();
            tokio::spawn(async move {
                let Err(status) = client.deduct(deduct()).await else { return "done".to_owned() };
                assert_eq!(reason(&status), "SHUT_DOWN");
                let pushback = status.metadata().get("grpc-retry-pushback-ms");
                assert_eq!(status.code(), pushback.map_or(Code::Unavailable, |_| Code::Aborted));
                pushback.map_or("none", |it| it.to_str().unwrap()).to_owned()
            })
        };
        let begun = pushback();
        door.wait_for_entry(1).await;
        let waiting = pushback();
        waiters(&locks, 1).await;

        let shutdown = tokio::spawn(async move { locks.shutdown(grace).await });

        assert_eq!(waiting.await.unwrap(), "none");
        assert_eq!(pushback().await.unwrap(), "none");
        door.let_in(usize::from(grace == LONG));
        assert_eq!(begun.await.unwrap(), if grace == LONG { "done" } else { "-1" });
        shutdown.await.unwrap().unwrap();
    }
}

/// A `DeductRequest` with a field that the server does not know.
#[derive(Clone, PartialEq, prost::Message)]
struct Padded {
    #[prost(bytes = "vec", tag = "15")]
    padding: Vec<u8>,
}

#[tokio::test]
async fn buffered_messages_of_waiters_do_not_block_their_channel() {
    let (locks, door) = (LockClient::in_memory(), Door::closed());
    let lock = layer(&locks, "layer").wait(LONG).buffered();
    let service =
        FinishLayer::new().named_layer(lock.named_layer(StockServer::new(Probe(door.clone()))));
    let address = serve(Server::builder().add_service(service)).await;
    let channel = Endpoint::new(format!("http://{address}")).unwrap().connect().await.unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..50 {
        let mut client = tonic::client::Grpc::new(channel.clone());
        calls.spawn(async move {
            let request = of_tenant(Padded { padding: vec![0; 64 * 1024] }, "north");
            let codec = tonic_prost::ProstCodec::<Padded, DeductReply>::default();
            client.ready().await.unwrap();
            client.unary(request, "/stock.Stock/Deduct".parse().unwrap(), codec).await.unwrap()
        });
    }
    waiters(&locks, 49).await;

    StockClient::new(channel).count(of_tenant(CountRequest {}, "south")).await.unwrap();
    door.let_in(50);

    calls.join_all().await;
    assert_eq!((door.finished(), door.most()), (50, 1));
}

/// The reason in the `ErrorInfo` of `status`, which must agree with its `type`.
pub(crate) fn reason(status: &Status) -> String {
    let any = details(status).pop().unwrap();
    assert_eq!(any.type_url, "type.googleapis.com/google.rpc.ErrorInfo");
    let info: google::ErrorInfo = prost::Message::decode(&any.value[..]).unwrap();
    assert_eq!(info.domain, "distlock");
    let name = info.reason.to_lowercase().replace('_', "-");
    assert_eq!(info.metadata["type"], format!("urn:distlock:{name}"));
    info.reason
}

/// The delay in the `RetryInfo` of `status`, which is the first detail if there is one.
pub(crate) fn retry_delay(status: &Status) -> Option<Duration> {
    let any = details(status).remove(0);
    (any.type_url == "type.googleapis.com/google.rpc.RetryInfo").then(|| {
        let info: google::RetryInfo = prost::Message::decode(&any.value[..]).unwrap();
        Duration::try_from(info.retry_delay.unwrap()).unwrap()
    })
}

fn details(status: &Status) -> Vec<google::Any> {
    let rich: google::Status = prost::Message::decode(status.details()).unwrap();
    assert_eq!((Code::from(rich.code), rich.message.as_str()), (status.code(), status.message()));
    rich.details
}

/// The messages of `google.rpc`, as a client knows them.
mod google {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Status {
        #[prost(int32, tag = "1")]
        pub(super) code: i32,
        #[prost(string, tag = "2")]
        pub(super) message: String,
        #[prost(message, repeated, tag = "3")]
        pub(super) details: Vec<Any>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Any {
        #[prost(string, tag = "1")]
        pub(super) type_url: String,
        #[prost(bytes = "vec", tag = "2")]
        pub(super) value: Vec<u8>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ErrorInfo {
        #[prost(string, tag = "1")]
        pub(super) reason: String,
        #[prost(string, tag = "2")]
        pub(super) domain: String,
        #[prost(map = "string, string", tag = "3")]
        pub(super) metadata: std::collections::HashMap<String, String>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct RetryInfo {
        #[prost(message, optional, tag = "1")]
        pub(super) retry_delay: Option<Duration>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Duration {
        #[prost(int64, tag = "1")]
        pub(super) seconds: i64,
        #[prost(int32, tag = "2")]
        pub(super) nanos: i32,
    }

    impl TryFrom<Duration> for std::time::Duration {
        type Error = std::num::TryFromIntError;

        fn try_from(duration: Duration) -> Result<Self, Self::Error> {
            Ok(Self::new(duration.seconds.try_into()?, duration.nanos.try_into()?))
        }
    }
}
