//! Services: the layer, and the page for operators.

use std::convert::Infallible;
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use bytes::Bytes;
use distlock::layer::{LockLayer, Rejection};
use distlock::page::{LocksPage, PageBody, PageFuture};
use distlock::{LockClient, LockError};
use http::{Request, Response};
use http_body::Body;
use tower_service::Service;

use crate::ordinary;

fn layer() {
    let _: fn(LockLayer) -> LockLayer = LockLayer::shared;
    let _: fn(LockLayer, u32) -> LockLayer = LockLayer::max_holders;
    let _: fn(LockLayer, Duration) -> LockLayer = LockLayer::min_hold;
    let _: fn(LockLayer, Duration) -> LockLayer = LockLayer::retry_errors;
    let _: fn(&LockLayer, &str) -> Result<(), LockError> = LockLayer::check_path;
    let _: fn(&Rejection) -> bool = Rejection::has_begun;
}

fn page() {
    ordinary::<LocksPage>();
    let _: fn(&LocksPage) -> LocksPage = Clone::clone;
    let _: fn(&LockClient) -> LocksPage = LocksPage::behind_authorisation;
    let _: fn(LocksPage) -> LocksPage = LocksPage::allow_unlock;
}

fn page_is_a_service<B>(
    page: LocksPage,
) -> impl Service<Request<B>, Response = Response<PageBody>, Error = Infallible, Future = PageFuture>
where
    B: Body + Send + 'static,
    B::Data: Send,
{
    page
}

fn page_is_mounted(page: LocksPage) -> axum::Router {
    axum::Router::new().nest_service("/admin/locks", page)
}

fn page_future(
    future: PageFuture,
) -> impl Future<Output = Result<Response<PageBody>, Infallible>> + Debug + Send + Unpin + 'static {
    future
}

fn page_body(
    body: PageBody,
) -> impl Body<Data = Bytes, Error = Infallible> + RefUnwindSafe + UnwindSafe {
    ordinary::<PageBody>();
    body
}
