use std::convert::Infallible;

use distlock::layer::{LockLayer, RequestBody};
use http::{Request, Response};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tower::ServiceBuilder;

async fn buy(_request: Request<RequestBody>) -> Result<Response<String>, Infallible> {
    Ok(Response::new("sold".to_owned()))
}

async fn serve(socket: tokio::net::TcpStream, lock: LockLayer) -> hyper::Result<()> {
    let service = TowerToHyperService::new(ServiceBuilder::new().layer(lock).service_fn(buy));
    http1::Builder::new().serve_connection(TokioIo::new(socket), service).await
}
