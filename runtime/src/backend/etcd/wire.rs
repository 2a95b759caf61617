//! One HTTP/2 connection, on which tonic sends requests.
//!
//! tonic's own `Channel` does not fit: it reconnects silently, but lock holders must learn of every
//! lost connection.

use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::http::uri::PathAndQuery;
use hyper::{Uri, http};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;
use tower_service::Service;

use super::config::EtcdConfig;
use crate::util::own_thread;

#[derive(Clone, Debug)]
pub(super) struct Wire {
    connection: SendRequest<Body>,
    /// The member's URI, used as the origin of each request.
    origin: Uri,
}

impl Wire {
    /// Performs the HTTP/2 handshake on `stream`. Calls `lost` when the connection ends.
    pub(super) async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        origin: Uri,
        config: &EtcdConfig,
        lost: impl FnOnce() + Send + 'static,
    ) -> hyper::Result<Self> {
        // `h2` logs each frame.
        own_thread::mute();
        let (requests, connection) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(config.ping_every)
            .keep_alive_timeout(config.settings.response_timeout)
            // etcd closes a connection that pings while it has no stream.
            .keep_alive_while_idle(false)
            .handshake(TokioIo::new(stream))
            .await?;
        tokio::spawn(async move {
            // The pending requests report the error.
            let _ = connection.await;
            lost();
        });
        Ok(Self { connection: requests, origin })
    }

    /// Sends a unary request.
    pub(super) async fn send<Q, A>(
        &self,
        path: &'static str,
        request: Request<Q>,
    ) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (path, codec) = (PathAndQuery::from_static(path), ProstCodec::default());
        Ok(self.grpc().await?.unary(request, path, codec).await?.into_inner())
    }

    /// Opens a bidirectional stream. Returns when the server starts to reply.
    pub(super) async fn stream<Q, A>(
        &self,
        path: &'static str,
        requests: Request<impl Stream<Item = Q> + Send + 'static>,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let (path, codec) = (PathAndQuery::from_static(path), ProstCodec::default());
        Ok(self.grpc().await?.streaming(requests, path, codec).await?.into_inner())
    }

    async fn grpc(&self) -> Result<Grpc<Self>, Status> {
        let mut grpc = Grpc::with_origin(self.clone(), self.origin.clone());
        // With the error as its source, which tells a broken connection from a reply of etcd.
        grpc.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
        Ok(grpc)
    }
}

impl Service<http::Request<Body>> for Wire {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = hyper::Result<http::Response<Incoming>>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.connection.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.connection.send_request(request))
    }
}
