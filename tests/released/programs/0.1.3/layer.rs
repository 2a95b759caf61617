//! The layer that receives the request body first.

use std::fmt::Debug;
use std::time::Duration;

use axum::Router;
use axum::body::Body as AxumBody;
use axum::routing::post;
use bytes::Bytes;
use distlock::LockClient;
use distlock::layer::{
    BoxError, BufferedLockLayer, BufferedLockService, LockBody, LockFuture, LockLayer, RequestHead,
};
use http::{Request, Response};
use http_body::Body;
use tonic::server::NamedService;
use tower_layer::Layer;
use tower_service::Service;

fn plain<T: Clone + Debug + Send + Sync + Unpin + 'static>() {}

fn setters(
    layer: BufferedLockLayer,
    condition: impl Fn(&RequestHead<'_>) -> bool + Send + Sync + 'static,
) -> BufferedLockLayer {
    plain::<BufferedLockLayer>();
    plain::<BufferedLockService<()>>();
    let _: fn(LockLayer) -> BufferedLockLayer = LockLayer::buffered;
    let _: fn(BufferedLockLayer, usize) -> BufferedLockLayer = BufferedLockLayer::max_body_size;
    let _: fn(BufferedLockLayer, Duration) -> BufferedLockLayer = BufferedLockLayer::body_timeout;
    BufferedLockLayer::buffer_when(layer, condition)
}

fn wrap<S>(layer: &BufferedLockLayer, inner: S) -> BufferedLockService<S> {
    Layer::layer(layer, inner)
}

fn service<S, B, R>(
    service: BufferedLockService<S>,
) -> impl Service<
    Request<B>,
    Response = Response<LockBody<R>>,
    Error = S::Error,
    Future = LockFuture<S, AxumBody, R>,
>
where
    S: Service<Request<AxumBody>, Response = Response<R>> + Clone + Send + 'static,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
    R: Body<Data = Bytes>,
    R::Error: Into<BoxError>,
{
    service
}

fn name<S: NamedService>() -> &'static str {
    <BufferedLockService<S> as NamedService>::NAME
}

fn empty_body<B>() -> LockBody<B> {
    Default::default()
}

#[tokio::test]
async fn body_within_the_limit_arrives_and_a_larger_one_gets_413() {
    let lock = LockLayer::new(&LockClient::in_memory(), "upload").buffered().max_body_size(4);
    let echo = post(async |text: String| assert_eq!(text, "four"));
    let mut app: Router = Router::new().route("/", echo).route_layer(lock);

    for (text, status) in [("four", 200), ("seven", 413)] {
        let request = Request::post("/").body(AxumBody::from(text)).unwrap();
        assert_eq!(app.call(request).await.unwrap().status(), status);
    }
}
