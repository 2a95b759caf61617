//! A test's own `LockClient` reaches the handlers of a server only through the printed middleware.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::Next;
use axum::{Router, routing::post};
use distlock::{LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use testkit::http;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc};
use tower::ServiceExt;

use crate::instance::{LONG, until};
use crate::pages::blocks;
use crate::printed::service::with_layers;

#[expect(clippy::let_and_return, reason = "the page prints both statements")]
fn with_client(routes: Router, locks: LockClient) -> Router {
    let scope = move |request: Request, next: Next| locks.scope_default(next.run(request));
    let routes = routes.layer(axum::middleware::from_fn(scope));
    routes
}

#[distributed_lock(key = "report:<id>", wait = "0s")]
async fn report(id: u64) -> Result<(), LockError> {
    Ok(())
}

fn routes() -> Router {
    Router::new().route("/", post(|| report(7)))
}

#[test]
fn page_prints_the_middleware_that_runs() {
    let [printed] = blocks("runtime/docs/testing.md", "rust,ignore").try_into().unwrap();
    assert!(include_str!("scoped_server.rs").replace("\n    ", "\n").contains(&printed));
}

#[tokio::test]
async fn middleware_gives_handlers_the_client_of_the_test() {
    let locks = LockClient::in_memory();
    let address = http::serve(with_layers(with_client(routes(), locks.clone()), LONG)).await;
    let status = async || http::fetch(address, http::post("/")).await.unwrap().status;

    let guard = locks.lock(LockKey::literal("report:7")).acquire().await.unwrap();
    assert_eq!(status().await, 423);
    guard.release().await.unwrap();
    assert_eq!(status().await, 200);
}

#[tokio::test]
async fn handler_keeps_the_client_after_its_caller_hangs_up() {
    let app = |routes, locks| with_layers(with_client(routes, locks), LONG);

    lock_after_a_hang_up(app).await.unwrap();
}

#[tokio::test]
async fn control_with_the_middleware_outside_finish_layer_loses_the_client() {
    let app = |routes, locks| with_client(with_layers(routes, LONG), locks);

    assert_eq!(lock_after_a_hang_up(app).await.unwrap_err().kind(), LockErrorKind::NotInstalled);
}

#[tokio::test]
async fn control_with_the_scope_around_the_server_answers_500() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = axum::serve(listener, with_layers(routes(), LONG)).into_future();
    tokio::spawn(LockClient::in_memory().scope_default(server));

    assert_eq!(http::fetch(address, http::post("/")).await.unwrap().status, 500);
}

/// What a handler gets if it takes a second lock after its request was dropped.
async fn lock_after_a_hang_up(app: fn(Router, LockClient) -> Router) -> Result<(), LockError> {
    #[distributed_lock(key = "first")]
    async fn wait_for(notify: &Notify) -> Result<(), LockError> {
        notify.notified().await;
        Ok(())
    }
    let (locks, go_on) = (LockClient::in_memory(), Arc::new(Notify::new()));
    let (outcomes, mut outcome) = mpsc::unbounded_channel();
    let notify = Arc::clone(&go_on);
    let handler = async move || {
        wait_for(&notify).await.unwrap();
        outcomes.send(report(7).await).unwrap();
    };
    let app = app(Router::new().route("/", post(handler)), locks.clone());

    tokio::select! {
        response = app.oneshot(http::post("/")) => panic!("{response:?}"),
        () = until("the handler has its lock", async || !locks.held().holders().is_empty()) => {}
    }
    go_on.notify_one();

    outcome.recv().await.unwrap()
}
