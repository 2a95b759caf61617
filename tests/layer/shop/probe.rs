//! A service without locks or tasks of its own, for layers that the page's server does not have.

use std::net::SocketAddr;

use distlock::layer::{FinishLayer, LockLayer};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tonic::service::LayerExt;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Code, Request, Response, Result, Streaming};

use super::proto::Item;
use super::proto::stock_server::{Stock, StockServer};

/// What `Import` does.
pub(crate) enum Probe {
    /// It returns each row.
    Echo,
    /// It reads all rows before it returns, as a client-streaming method does.
    Upload(UnboundedSender<Seen>),
}

/// A result of `message()`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Row,
    End,
    Error(Code),
}

impl Probe {
    pub(crate) fn upload() -> (Self, UnboundedReceiver<Seen>) {
        let (sender, seen) = unbounded_channel();
        (Self::Upload(sender), seen)
    }
}

#[tonic::async_trait]
impl Stock for Probe {
    type ImportStream = Streaming<Item>;

    async fn sell(&self, request: Request<Item>) -> Result<Response<Item>> {
        Ok(Response::new(request.into_inner()))
    }

    async fn audit(&self, request: Request<Item>) -> Result<Response<Item>> {
        Ok(Response::new(request.into_inner()))
    }

    async fn import(&self, request: Request<Streaming<Item>>) -> Result<Response<Streaming<Item>>> {
        let mut rows = request.into_inner();
        if let Self::Upload(seen) = self {
            let last = loop {
                match rows.message().await {
                    Ok(Some(_)) => seen.send(Seen::Row).unwrap(),
                    Ok(None) => break Seen::End,
                    Err(status) => break Seen::Error(status.code()),
                }
            };
            seen.send(last).unwrap();
        }
        Ok(Response::new(rows))
    }
}

pub(crate) fn listen() -> (SocketAddr, TcpIncoming) {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    (incoming.local_addr().unwrap(), incoming)
}

/// Serves `probe` under `lock`, with a `FinishLayer` around the whole `server`.
pub(crate) fn serve_locked(server: Server, lock: &LockLayer, probe: Probe) -> SocketAddr {
    let (address, incoming) = listen();
    let service = lock.named_layer(StockServer::new(probe));
    let router = server.layer(FinishLayer::new()).add_service(service);
    tokio::spawn(async move { router.serve_with_incoming(incoming).await });
    address
}
