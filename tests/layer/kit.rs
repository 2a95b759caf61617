//! Requests, answers, and handlers that a test can stop.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockGuard, LockKey};
use http::Request;
use http_body_util::BodyExt;
pub(crate) use testkit::http::{Answer, get, post, request};
use testkit::{Store, eventually};
use tokio::sync::Semaphore;
use tower::{Service, ServiceExt};

/// A call of a gRPC method, without a message.
pub(crate) fn grpc(uri: &str) -> Request<Body> {
    let mut request = post(uri);
    request.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    request
}

pub(crate) fn with_header(
    mut request: Request<Body>,
    name: &'static str,
    value: &str,
) -> Request<Body> {
    request.headers_mut().append(name, value.parse().unwrap());
    request
}

/// Sends one request to a clone of `service` and reads the response to its end.
pub(crate) async fn ask<S>(service: &S, request: Request<Body>) -> Answer
where
    S: Service<Request<Body>, Error = Infallible> + Clone,
    S::Response: IntoResponse,
{
    let response = service.clone().oneshot(request).await.unwrap().into_response();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Answer { status: parts.status, headers: parts.headers, body }
}

/// Acquires `key` with `client`, as a rival of the request under test.
pub(crate) async fn hold(client: &LockClient, key: &str) -> LockGuard {
    client.lock(LockKey::literal(key.to_owned())).acquire().await.unwrap()
}

/// A builder whose timeouts outlast a stall. A request without a wait has a single try, which fails
/// if connecting or the reply takes longer than they allow.
pub(crate) fn patient(store: &Store) -> LockClientBuilder {
    let slow = Duration::from_secs(20);
    store.builder().connect_timeout(slow).response_timeout(slow)
}

/// A [`patient`] client that is connected, so that connecting takes nothing from a short wait.
pub(crate) async fn connected(store: &Store) -> LockClient {
    patient(store).wait(SOON).connect().await.unwrap()
}

/// A gate at which handlers wait until the test lets them continue.
#[derive(Clone, Debug)]
pub(crate) struct Door(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    inside: AtomicUsize,
    most: AtomicUsize,
    entered: AtomicUsize,
    left: AtomicUsize,
    open: Semaphore,
}

impl Door {
    /// A door that blocks every handler until `let_in`.
    pub(crate) fn closed() -> Self {
        Self(Arc::new(Inner {
            inside: AtomicUsize::new(0),
            most: AtomicUsize::new(0),
            entered: AtomicUsize::new(0),
            left: AtomicUsize::new(0),
            open: Semaphore::new(0),
        }))
    }

    pub(crate) fn open() -> Self {
        let door = Self::closed();
        door.let_in(1_000_000);
        door
    }

    /// Called in a handler: waits until the test lets it continue.
    pub(crate) async fn pass(&self) {
        let inside = self.0.inside.fetch_add(1, Ordering::SeqCst) + 1;
        self.0.most.fetch_max(inside, Ordering::SeqCst);
        self.0.entered.fetch_add(1, Ordering::SeqCst);
        let _inside = Inside(&self.0);
        self.0.open.acquire().await.unwrap().forget();
        tokio::task::yield_now().await;
        self.0.left.fetch_add(1, Ordering::SeqCst);
    }

    /// Lets `number` handlers continue.
    pub(crate) fn let_in(&self, number: usize) {
        self.0.open.add_permits(number);
    }

    /// How many handlers have reached the door.
    pub(crate) fn entered(&self) -> usize {
        self.0.entered.load(Ordering::SeqCst)
    }

    /// How many handlers have passed the door.
    pub(crate) fn finished(&self) -> usize {
        self.0.left.load(Ordering::SeqCst)
    }

    /// How many handlers are at the door now.
    pub(crate) fn inside(&self) -> usize {
        self.0.inside.load(Ordering::SeqCst)
    }

    /// The most handlers that were at the door at once.
    pub(crate) fn most(&self) -> usize {
        self.0.most.load(Ordering::SeqCst)
    }

    pub(crate) async fn wait_for_entry(&self, number: usize) {
        eventually("a handler has begun", SOON, async || self.entered() >= number).await;
    }
}

struct Inside<'a>(&'a Inner);

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        self.0.inside.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Waits for a background release of `key`: up to the promised 200 ms if time is paused, and up to
/// half the default lease on a real server.
pub(crate) async fn freed(store: &Store, key: &str) {
    let within = if store.has_paused_time() { Duration::from_millis(200) } else { SOON };
    eventually(&format!("{key} is free"), within, async || store.owner_of(key).await.is_none())
        .await;
}

/// Waits until exactly `number` callers of `client` wait for a lock.
pub(crate) async fn waiters(client: &LockClient, number: usize) {
    let waiting = || client.stats().locks.iter().map(|lock| lock.waiting).sum::<usize>();
    eventually(&format!("{number} callers wait"), SOON, async || waiting() == number).await;
}

/// Waits until `client` has found one of its locks lost.
pub(crate) async fn loss_is_noticed(client: &LockClient) {
    let has_lost = async || client.stats().locks.iter().any(|lock| lock.lost > 0);
    eventually("the loss is noticed", SOON, has_lost).await;
}

/// How many locks `client` holds, and has not begun to release.
pub(crate) fn holds(client: &LockClient) -> usize {
    client.stats().locks.iter().map(|lock| lock.held).sum()
}

/// The timeout for a condition that is late only if something is broken. It is half the default
/// lease, so a lock that is free by then was released, not expired.
pub(crate) const SOON: Duration = Duration::from_secs(5);

/// A wait within which a store answers, however busy the machine is.
pub(crate) const ANSWERED: Duration = Duration::from_secs(1);

/// A wait within which a client also opens the connection for its waiters, and learns over it when
/// the holder's lease ends.
pub(crate) const QUEUED: Duration = Duration::from_secs(2);

/// A lease or wait that outlasts any test.
pub(crate) const LONG: Duration = Duration::from_mins(1);

/// The tolerance for durations on `store`: zero if time is paused, otherwise the delay that a busy
/// machine may add.
pub(crate) fn slack(store: &Store) -> Duration {
    if store.has_paused_time() { Duration::ZERO } else { Duration::from_secs(3) }
}
