use std::{env, error::Error, time::Duration};

use distlock::layer::{FinishLayer, Hold, LockLayer};
use distlock::{HeldLock, LockClient, distributed_lock, tasks::LockScope};
use proto::{Item, stock_server::{Stock, StockServer}};
use tokio::signal::unix::{SignalKind, signal};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::{InterceptorLayer, LayerExt}; // LayerExt provides named_layer.
use tonic::{Request, Response, Result, Status, Streaming, transport::Server};

struct Shop;

#[tonic::async_trait]
impl Stock for Shop {
    #[distributed_lock(key = "stock:lock:<request.get_ref().sku_id>")]
    async fn sell(&self, request: Request<Item>) -> Result<Response<Item>> {
        Ok(Response::new(request.into_inner()))
    }

    async fn audit(&self, request: Request<Item>) -> Result<Response<Item>> {
        println!("auditing {}", HeldLock::of_request(request.extensions())?.key());
        Ok(Response::new(request.into_inner()))
    }

    type ImportStream = ReceiverStream<Result<Item>>;

    async fn import(&self, mut request: Request<Streaming<Item>>) -> Result<Response<Self::ImportStream>> {
        let (replies, stream) = tokio::sync::mpsc::channel(16);
        let errors = replies.clone();
        let producer = LockScope::current().instrument(async move {
            while let Some(item) = request.get_mut().message().await? {
                if item.commit {
                    println!("committed"); // Commit your transaction here.
                    return Ok(());
                }
                _ = replies.send(Ok(item)).await;
            }
            // An upload that broke off can look like a normal end of the stream.
            Err(Status::aborted("the upload ended without a commit message"))
        });
        tokio::spawn(async move {
            if let Err(status) = producer.await.unwrap_or_else(|lost| Err(lost.into())) {
                _ = errors.send(Err(status)).await;
            }
        });
        Ok(Response::new(stream.into()))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (address, token) = (env::var("ADDRESS")?.parse()?, env::var("TOKEN")?);
    let locks = LockClient::connect(&env::var("LOCKS_URL")?).await?;
    locks.install_default()?;

    let lock = LockLayer::new(&locks, "tenant:<header:x-tenant>")
        .when(|call| call.uri().path() != "/shop.Stock/Sell")
        .hold(Hold::UntilBodyEnd)
        .max_hold(Duration::from_mins(1));
    let authenticate = InterceptorLayer::new(move |call: Request<()>| match call.metadata().get("authorization") {
        Some(given) if *given == token => Ok(call),
        _ => Err(Status::unauthenticated("invalid token")),
    });
    let stock = FinishLayer::new().named_layer(lock.named_layer(StockServer::new(Shop)));
    let (_reporter, health) = tonic_health::server::health_reporter();
    let server = Server::builder().add_service(health).add_service(authenticate.named_layer(stock));

    let grace = Duration::from_secs(25);
    locks.serve(terminate.recv(), grace, |closing| server.serve_with_shutdown(address, closing)).await?;
    Ok(())
}
