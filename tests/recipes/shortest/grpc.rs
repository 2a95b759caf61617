//! The attribute and the layer on a tonic service whose clients set a deadline.

use std::time::Duration;

use distlock::distributed_lock;
use distlock::layer::LockLayer;
use futures_util::stream::Empty;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::service::{LayerExt, Routes};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Code, Request, Response, Result, Status, Streaming};
use tonic_prost::ProstCodec;

use super::buyers::{Order, Outcome, assert_served_unless_left, rush};
use super::proto::Item;
use super::proto::stock_server::{Stock, StockServer};
use super::shop::{Instance, Shop};

#[tokio::test]
async fn attribute_does_not_oversell_when_deadlines_pass() {
    sell_under_deadlines("/shop.Stock/Sell", |shop| Routes::new(StockServer::new(shop))).await;
}

#[tokio::test]
async fn layer_does_not_oversell_when_deadlines_pass() {
    sell_under_deadlines("/shop.Stock/Audit", |shop| {
        let lock = LockLayer::new(&shop.locks, "stock:<header:x-sku>");
        Routes::new(lock.named_layer(StockServer::new(shop)))
    })
    .await;
}

#[tonic::async_trait]
impl Stock for Instance {
    #[distributed_lock(key = "stock:<request.get_ref().sku_id>", client = self.locks)]
    async fn sell(&self, request: Request<Item>) -> Result<Response<Item>> {
        self.audit(request).await
    }

    /// The same sale without the attribute, for the layer.
    async fn audit(&self, request: Request<Item>) -> Result<Response<Item>> {
        let buyer = request.metadata().get("x-buyer").unwrap().to_str().unwrap().parse().unwrap();
        self.sell(request.get_ref().sku_id, buyer).await;
        Ok(Response::new(request.into_inner()))
    }

    type ImportStream = Empty<Result<Item>>;

    async fn import(&self, _: Request<Streaming<Item>>) -> Result<Response<Self::ImportStream>> {
        Err(Status::unimplemented("this shop only sells"))
    }
}

async fn sell_under_deadlines(method: &'static str, routes: impl Fn(Instance) -> Routes) {
    let shop = Shop::open().await;
    let channels = shop.instances.clone().map(|instance| serve(routes(instance)));
    let buy = async |order: Order, deadline| {
        call(channels[order.instance].clone(), method, order, deadline).await
    };

    let hurry = async |order: Order| buy(order, Some(order.patience)).await;
    let outcomes = rush(&shop, hurry, async |order| buy(order, None).await).await;

    assert_served_unless_left(&outcomes);
}

/// Serves `routes` until the test's runtime ends.
fn serve(routes: Routes) -> Channel {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap().with_nodelay(Some(true));
    let url = format!("http://{}", incoming.local_addr().unwrap());
    tokio::spawn(Server::builder().add_routes(routes).serve_with_incoming(incoming));
    Channel::from_shared(url).unwrap().connect_lazy()
}

async fn call(
    channel: Channel,
    method: &'static str,
    order: Order,
    deadline: Option<Duration>,
) -> Outcome {
    let mut request = Request::new(Item { sku_id: order.sku_id, commit: false });
    request.metadata_mut().insert("x-sku", order.sku_id.into());
    request.metadata_mut().insert("x-buyer", order.buyer.into());
    if let Some(deadline) = deadline {
        request.set_timeout(deadline);
    }
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let codec = ProstCodec::<Item, Item>::default();
    let Err(status) = client.unary(request, PathAndQuery::from_static(method), codec).await else {
        return Outcome::Sold;
    };
    match status.code() {
        Code::Aborted => Outcome::Busy,
        Code::Unavailable => Outcome::Unavailable,
        Code::Cancelled | Code::DeadlineExceeded if deadline.is_some() => Outcome::Left,
        _ => panic!("{status}"),
    }
}
