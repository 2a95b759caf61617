//! A client of etcd's own lock service, with only the fields of its messages that we need.

use std::net::SocketAddr;

use http::uri::PathAndQuery;
use prost::Message;
use tokio::sync::Mutex;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

pub(crate) struct LockService {
    channel: Channel,
    /// Leases are reused, but not by concurrent calls, which etcd would treat as one owner.
    idle_leases: Mutex<Vec<i64>>,
}

impl LockService {
    pub(super) async fn connect(address: SocketAddr) -> Self {
        let endpoint = Channel::from_shared(format!("http://{address}")).expect("a URL");
        let channel = endpoint.connect().await.expect("the store runs");
        Self { channel, idle_leases: Mutex::default() }
    }

    pub(super) async fn locked<T>(&self, name: String, section: impl Future<Output = T>) -> T {
        let lease = self.lease().await;
        let held: Held = self.call("/v3lockpb.Lock/Lock", LockRequest { name, lease }).await;
        let output = section.await;
        self.call::<_, ()>("/v3lockpb.Lock/Unlock", UnlockRequest { key: held.key }).await;
        self.idle_leases.lock().await.push(lease);
        output
    }

    async fn lease(&self) -> i64 {
        if let Some(lease) = self.idle_leases.lock().await.pop() {
            return lease;
        }
        let outlasts_the_run = LeaseRequest { seconds: 3600 };
        self.call::<_, Lease>("/etcdserverpb.Lease/LeaseGrant", outlasts_the_run).await.id
    }

    async fn call<Q, A>(&self, path: &'static str, request: Q) -> A
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (mut grpc, path) = (Grpc::new(self.channel.clone()), PathAndQuery::from_static(path));
        grpc.ready().await.expect("the store runs");
        let reply = grpc.unary(Request::new(request), path, ProstCodec::default()).await;
        reply.expect("the store runs").into_inner()
    }
}

#[derive(Message)]
struct LeaseRequest {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

#[derive(Message)]
struct Lease {
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Message)]
struct LockRequest {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct Held {
    #[prost(string, tag = "2")]
    key: String,
}

#[derive(Message)]
struct UnlockRequest {
    #[prost(string, tag = "1")]
    key: String,
}
