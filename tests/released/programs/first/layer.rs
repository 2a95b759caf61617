//! Locks around services: tower, axum and tonic.

use std::borrow::Cow;
use std::convert::Infallible;
use std::error::Error;
use std::future::Future;
use std::time::{Duration, Instant};

use axum::extract::{FromRequestParts, OptionalFromRequestParts};
use axum::response::IntoResponse;
use bytes::Bytes;
use distlock::layer::{
    BoxError, Deadline, ExtractKey, FinishFuture, FinishLayer, FinishService, Hold, IntoKey,
    LockBody, LockCalls, LockCallsFuture, LockCallsLayer, LockFuture, LockLayer, LockMissing,
    LockService, Rejection, RequestHead, RouteTemplate,
};
use distlock::{HeldLock, LockClient, LockError, LockKey, LockOptions, OnLost, Release};
use http::{Extensions, HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body::Body;
use tonic::server::NamedService;
use tower_layer::Layer;
use tower_service::Service;

use crate::{cloned, displayed, error, ordinary};

fn layer() {
    ordinary::<LockLayer>();
    cloned::<LockLayer>();
    let _: fn(LockLayer, Duration) -> LockLayer = LockLayer::wait;
    let _: fn(LockLayer, Duration) -> LockLayer = LockLayer::lease;
    let _: fn(LockLayer, Duration) -> LockLayer = LockLayer::max_hold;
    let _: fn(LockLayer, OnLost) -> LockLayer = LockLayer::on_lost;
    let _: fn(LockLayer, Release) -> LockLayer = LockLayer::release;
    let _: fn(LockLayer) -> LockLayer = LockLayer::not_reentrant;
    let _: fn(LockLayer) -> LockLayer = LockLayer::strict;
    let _: fn(LockLayer) -> LockLayer = LockLayer::fencing;
    let _: fn(LockLayer, usize) -> LockLayer = LockLayer::max_waiters;
    let _: fn(LockLayer, LockOptions) -> LockLayer = LockLayer::options;
    let _: fn(LockLayer, Hold) -> LockLayer = LockLayer::hold;
    let _: fn(LockLayer, bool) -> LockLayer = LockLayer::enabled;
    let _: fn(LockLayer) -> LockLayer = LockLayer::lock_unmatched;
    let _: fn(LockLayer) -> LockLayer = LockLayer::run_unlocked_if_unavailable;
    let _: fn(LockLayer) -> LockLayer = LockLayer::disclose_key_and_owner;
    let _: fn(&LockLayer) -> Result<(), LockError> = LockLayer::check;
}

fn new_layer<T: RouteTemplate>(client: &LockClient, template: T) -> LockLayer {
    LockLayer::new(client, template)
}

fn try_new<T: RouteTemplate>(client: &LockClient, template: T) -> Result<LockLayer, LockError> {
    LockLayer::try_new(client, template)
}

fn templates(client: &LockClient) -> [LockLayer; 3] {
    distlock::lock_template!(STOCK = "stock:lock:<sku_id as u64>");
    [
        new_layer(client, "stock:lock:<sku_id as u64>"),
        new_layer(client, String::from("stock:lock:<sku_id as u64>")),
        new_layer(client, STOCK),
    ]
}

fn with_key(client: &LockClient, extract_key: impl ExtractKey) -> LockLayer {
    LockLayer::with_key(client, extract_key)
}

fn layer_name(layer: LockLayer, name: impl Into<Cow<'static, str>>) -> LockLayer {
    LockLayer::name(layer, name)
}

fn methods(layer: LockLayer, methods: impl IntoIterator<Item = Method>) -> LockLayer {
    LockLayer::methods(layer, methods)
}

fn when(
    layer: LockLayer,
    condition: impl Fn(&RequestHead<'_>) -> bool + Send + Sync + 'static,
) -> LockLayer {
    LockLayer::when(layer, condition)
}

fn on_rejected<F, B>(layer: LockLayer, answer: F) -> LockLayer
where
    F: Fn(&Rejection) -> Response<B> + Send + Sync + 'static,
    B: Into<Bytes>,
{
    LockLayer::on_rejected::<F, B>(layer, answer)
}

fn service<S: Clone + std::fmt::Debug + Send + Sync + Unpin + 'static>(inner: S) -> S {
    ordinary::<LockService<S>>();
    cloned::<LockService<S>>();
    let _: fn(&LockLayer, S) -> LockService<S> = Layer::layer;
    let _: fn(&LockService<S>) -> &S = LockService::get_ref;
    let _: fn(&mut LockService<S>) -> &mut S = LockService::get_mut;
    let _: fn(LockService<S>) -> S = LockService::into_inner;
    inner
}

/// The service is one for whatever has a body of bytes.
fn service_is_called<S, B, R>(
    service: &mut LockService<S>,
    request: Request<B>,
) -> LockFuture<S, B, R>
where
    S: Service<Request<B>, Response = Response<R>> + Clone,
    R: Body<Data = Bytes>,
    R::Error: Into<BoxError>,
{
    fn types<T, Q, P, E, F>()
    where
        T: Service<Q, Response = P, Error = E, Future = F>,
    {
    }
    types::<LockService<S>, Request<B>, Response<LockBody<R>>, S::Error, LockFuture<S, B, R>>();
    service.call(request)
}

fn lock_future<S, B, R>(
    future: LockFuture<S, B, R>,
) -> impl Future<Output = Result<Response<LockBody<R>>, S::Error>> + std::fmt::Debug + Send + 'static
where
    S: Service<Request<B>, Response = Response<R>> + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    B: Send + 'static,
    R: Body<Data = Bytes> + Send + 'static,
{
    future
}

fn body<B>(
    body: LockBody<B>,
) -> impl Body<Data = Bytes, Error = BoxError> + std::fmt::Debug + Send + 'static
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let _: Option<Box<dyn Error + Send + Sync>> = None::<BoxError>;
    body
}

fn head<'a>(head: RequestHead<'a>) {
    fn copied<T: Copy + std::fmt::Debug>(_: T) {}
    copied(head);
    let _: &'a Method = RequestHead::method(&head);
    let _: &'a Uri = RequestHead::uri(&head);
    let _: &'a HeaderMap = RequestHead::headers(&head);
    let _: &'a Extensions = RequestHead::extensions(&head);
    let _: Result<&'a str, LockError> = RequestHead::header(&head, "x-tenant");
    let _: Result<Cow<'a, str>, LockError> = RequestHead::query(&head, "page");
    let _: Result<&'a str, LockError> = RequestHead::parameter(&head, "sku_id");
}

/// A key may come from a closure or from a type of the user's own.
fn extractors(client: &LockClient) -> [LockLayer; 3] {
    struct Tenant;
    impl ExtractKey for Tenant {
        fn extract_key(&self, request: &RequestHead<'_>) -> Result<LockKey, LockError> {
            let tenant = request.header("x-tenant")?;
            Ok(distlock::lock_key!("tenant:<tenant>"))
        }
    }
    [
        with_key(client, Tenant),
        with_key(client, |_: &RequestHead<'_>| LockKey::literal("one")),
        with_key(client, |head: &RequestHead<'_>| {
            let page = head.query("page")?;
            Ok::<LockKey, LockError>(distlock::lock_key!("page:<page>"))
        }),
    ]
}

fn into_key<K: IntoKey>(key: K) -> Result<LockKey, LockError> {
    struct Own;
    impl IntoKey for Own {
        fn into_key(self) -> Result<LockKey, LockError> {
            Ok(LockKey::literal("own"))
        }
    }
    let _: fn(Own) -> Result<LockKey, LockError> = into_key;
    let _: fn(LockKey) -> Result<LockKey, LockError> = into_key;
    let _: fn(Result<LockKey, LockError>) -> Result<LockKey, LockError> = into_key;
    key.into_key()
}

fn hold(hold: Hold) -> Hold {
    fn compared<T: Copy + std::fmt::Debug + Eq + Send + Sync>() {}
    compared::<Hold>();
    match hold {
        Hold::UntilResponse | Hold::UntilBodyEnd => {}
        _ => {}
    }
    Hold::default()
}

fn rejection() {
    ordinary::<Rejection>();
    let _: fn(&Rejection) -> &LockError = Rejection::error;
    let _: fn(&Rejection) -> StatusCode = Rejection::status;
    let _: fn(&Rejection) -> Option<Duration> = Rejection::retry_after;
    let _: fn(&Rejection) -> bool = Rejection::is_past_deadline;
    let _: fn(&Rejection) -> bool = Rejection::is_grpc;
    let _: fn(&Rejection) -> &Method = Rejection::method;
    let _: fn(&Rejection) -> &Uri = Rejection::uri;
    let _: fn(&Rejection) -> &HeaderMap = Rejection::headers;
    let _: fn(&Rejection) -> Response<Bytes> = Rejection::response;
}

fn deadline() {
    fn compared<T: Copy + std::fmt::Debug + Eq + Send + Sync + 'static>() {}
    compared::<Deadline>();
    let _: fn(Duration) -> Deadline = Deadline::after;
    let _: fn(Instant) -> Deadline = Deadline::at;
}

fn finish<S: Clone + std::fmt::Debug + Send + Sync + Unpin + 'static>() {
    ordinary::<FinishLayer>();
    ordinary::<FinishService<S>>();
    cloned::<FinishService<S>>();
    let _: FinishLayer = FinishLayer::default();
    fn copied<T: Copy>() {}
    copied::<FinishLayer>();
    let _: fn() -> FinishLayer = FinishLayer::new;
    let _: fn(&FinishLayer, S) -> FinishService<S> = Layer::layer;
    let _: fn(&FinishService<S>) -> &S = FinishService::get_ref;
    let _: fn(&mut FinishService<S>) -> &mut S = FinishService::get_mut;
    let _: fn(FinishService<S>) -> S = FinishService::into_inner;
}

fn finish_is_called<S, B, R>(
    service: &mut FinishService<S>,
    request: Request<B>,
) -> impl Future<Output = Result<Response<LockBody<R>>, S::Error>> + std::fmt::Debug + Send + 'static
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
    R: Body<Data = Bytes> + Send + 'static,
    R::Error: Into<BoxError>,
{
    let future: FinishFuture<S, B, R> = service.call(request);
    future
}

fn calls<K: Clone, F: Clone, S: Clone>(
    client: &LockClient,
    key: K,
    fallback: F,
    service: S,
) -> LockCalls<S, K, F> {
    cloned::<LockCallsLayer<K, F>>();
    cloned::<LockCalls<S, K, F>>();
    let _: fn(LockCallsLayer<K, F>, LockOptions) -> LockCallsLayer<K, F> = LockCallsLayer::options;
    let layer: LockCallsLayer<K, F> = LockCallsLayer::new(client, key, fallback);
    layer.layer(service)
}

fn calls_are_ordinary<S, K, F>()
where
    S: std::fmt::Debug + Send + Sync + Unpin + 'static,
    K: Send + Sync + Unpin + 'static,
    F: Send + Sync + Unpin + 'static,
{
    ordinary::<LockCallsLayer<K, F>>();
    ordinary::<LockCalls<S, K, F>>();
}

fn calls_are_called<S, K, F, R, T>(
    service: &mut LockCalls<S, K, F>,
    request: R,
) -> impl Future<Output = Result<S::Response, S::Error>> + std::fmt::Debug + Send + 'static
where
    S: Service<R, Response: Send, Error: Send> + Clone + Send + 'static,
    S::Future: Send,
    K: Fn(&R) -> T,
    T: IntoKey,
    F: Fn(LockError) -> Result<S::Response, S::Error> + Clone + Send + 'static,
    R: Send + 'static,
{
    let future: LockCallsFuture<S, R, F> = service.call(request);
    future
}

/// An argument of handlers, also as an `Option`.
fn extractor<S: Send + Sync>() {
    fn required<S, T: FromRequestParts<S, Rejection = LockMissing>>() {}
    fn optional<S, T: OptionalFromRequestParts<S, Rejection = Infallible>>() {}
    required::<S, HeldLock>();
    optional::<S, HeldLock>();
}

fn answers(missing: LockMissing, lock_error: LockError) -> [axum::response::Response; 2] {
    error::<LockMissing>();
    let _: fn(&LockMissing) -> &'static str = LockMissing::body_text;
    [missing.into_response(), lock_error.into_response()]
}

fn tonic<S: NamedService>(error: LockError) -> tonic::Status {
    const fn name<S: NamedService>() -> &'static str {
        S::NAME
    }
    let _ = [name::<LockService<S>>(), name::<FinishService<S>>()];
    error.into()
}
