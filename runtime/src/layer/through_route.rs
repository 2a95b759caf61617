//! Lets the layer watch a body of any type, if the service beneath it is a route of axum.
//!
//! Layers such as `RequestBodyLimitLayer` give the body a type that nobody else can build, so the lock
//! layer cannot wrap it and pass it on. But a `Route` takes any body, and turns it into axum's own. So the
//! request goes through one more `Route`, and is locked behind that.

use std::any::Any;
use std::convert::Infallible;
use std::sync::mpsc::sync_channel;

use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, Route, any_service};
use tower_layer::layer_fn;
use tower_service::Service;

/// If `service` is a `Route`, replaces it by one that calls it through `lock`, and returns `true`.
pub(super) fn lock_inside<S>(service: &mut dyn Any, lock: impl FnOnce(Route) -> S) -> bool
where
    S: Service<Request, Response: IntoResponse, Error = Infallible, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static,
{
    let Some(route) = service.downcast_mut::<Route>() else { return false };
    // axum gives out a `Route` only as the argument of a layer.
    let (made, routes) = sync_channel(1);
    let keep = layer_fn(move |route: Route| {
        let _ = made.try_send(route.clone());
        route
    });
    let _: MethodRouter = any_service(lock(route.clone())).layer(keep);
    routes.try_recv().map(|locked| *route = locked).is_ok()
}
