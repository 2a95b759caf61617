//! Clients, requests, guards, keys, settings and errors.

use std::borrow::Cow;
use std::future::Future;
use std::ops::Deref;
use std::time::Duration;

use distlock::{
    FencingToken, GuardScope, HeldLock, Instrumented, LockClient, LockClientBuilder, LockError,
    LockErrorKind, LockGuard, LockKey, LockOptions, LockRequest, LockScope, MemoryStore, OnLost,
    QuorumNode, Release,
};

use crate::{cloned, displayed, error, ordinary, plain};

// The pages of the documentation have addresses that others link to.
use distlock::{cluster as _, costs as _, servers as _, topologies as _};

fn client() {
    ordinary::<LockClient>();
    cloned::<LockClient>();
    let _: fn() -> LockClientBuilder = LockClient::builder;
    let _: fn() -> LockClient = LockClient::in_memory;
    let _: fn(&LockClient, LockKey) -> LockRequest = LockClient::lock;
    let _: fn(&LockClient) -> Result<(), LockError> = LockClient::install_default;
    let _: fn(&LockClient) -> &str = LockClient::instance;
}

fn connect(url: &str) -> impl Future<Output = Result<LockClient, LockError>> + Send {
    LockClient::connect(url)
}

fn lock_all(client: &LockClient, keys: impl IntoIterator<Item = LockKey>) -> LockRequest {
    LockClient::lock_all(client, keys)
}

fn scope_default<F: Future + Send>(
    client: &LockClient,
    future: F,
) -> impl Future<Output = F::Output> + Send {
    LockClient::scope_default(client, future)
}

fn holder(
    client: &LockClient,
    key: LockKey,
) -> impl Future<Output = Result<Option<(String, Duration)>, LockError>> + Send {
    LockClient::holder(client, key)
}

fn shutdown(
    client: &LockClient,
    deadline: Duration,
) -> impl Future<Output = Result<(), LockError>> + Send {
    LockClient::shutdown(client, deadline)
}

fn builder() {
    type Builder = LockClientBuilder;
    ordinary::<Builder>();
    let _: fn(Builder, MemoryStore) -> Builder = Builder::memory_store;
    let _: fn(Builder, redis::Client) -> Builder = Builder::redis_client;
    let _: fn(Builder, Duration) -> Builder = Builder::wait;
    let _: fn(Builder, Duration) -> Builder = Builder::lease;
    let _: fn(Builder, Duration) -> Builder = Builder::max_hold;
    let _: fn(Builder, OnLost) -> Builder = Builder::on_lost;
    let _: fn(Builder, Release) -> Builder = Builder::release;
    let _: fn(Builder) -> Builder = Builder::not_reentrant;
    let _: fn(Builder) -> Builder = Builder::strict;
    let _: fn(Builder) -> Builder = Builder::fencing;
    let _: fn(Builder, usize) -> Builder = Builder::max_waiters;
    let _: fn(Builder, Duration) -> Builder = Builder::claim_lease;
    let _: fn(Builder, u32, Duration) -> Builder = Builder::local_handoff;
    let _: fn(Builder, Duration) -> Builder = Builder::connect_timeout;
    let _: fn(Builder, Duration) -> Builder = Builder::response_timeout;
    let _: fn(Builder, u32) -> Builder = Builder::min_replicas;
    let _: fn(Builder, usize) -> Builder = Builder::max_key_bytes;
    let _: fn(Builder) -> Result<LockClient, LockError> = Builder::build;
}

fn builder_texts(
    builder: LockClientBuilder,
    url: impl Into<String>,
    namespace: impl Into<String>,
    instance: impl Into<String>,
) -> LockClientBuilder {
    let builder = LockClientBuilder::url(builder, url);
    let builder = LockClientBuilder::namespace(builder, namespace);
    LockClientBuilder::instance(builder, instance)
}

fn builder_certificates(
    builder: LockClientBuilder,
    root: impl AsRef<[u8]>,
    chain: impl AsRef<[u8]>,
    key: impl AsRef<[u8]>,
) -> LockClientBuilder {
    let builder = LockClientBuilder::tls_root_cert(builder, root);
    LockClientBuilder::tls_client_cert(builder, chain, key)
}

fn builder_quorum<N: Into<QuorumNode>>(
    builder: LockClientBuilder,
    nodes: impl IntoIterator<Item = N>,
) -> LockClientBuilder {
    // By name: a program may write the type of its nodes here.
    LockClientBuilder::quorum::<N>(builder, nodes)
}

fn builder_connect(
    builder: LockClientBuilder,
) -> impl Future<Output = Result<LockClient, LockError>> + Send + 'static {
    LockClientBuilder::connect(builder)
}

fn quorum_node(url: &'static str, client: redis::Client) -> [QuorumNode; 4] {
    ordinary::<QuorumNode>();
    [url.into(), String::from(url).into(), MemoryStore::new().into(), client.into()]
}

fn request() {
    type Request = LockRequest;
    ordinary::<Request>();
    cloned::<Request>();
    let _: fn(Request, Duration) -> Request = Request::wait;
    let _: fn(Request, Duration) -> Request = Request::lease;
    let _: fn(Request, Duration) -> Request = Request::max_hold;
    let _: fn(Request, OnLost) -> Request = Request::on_lost;
    let _: fn(Request, Release) -> Request = Request::release;
    let _: fn(Request) -> Request = Request::not_reentrant;
    let _: fn(Request) -> Request = Request::strict;
    let _: fn(Request) -> Request = Request::fencing;
    let _: fn(Request, usize) -> Request = Request::max_waiters;
    let _: fn(Request, LockOptions) -> Request = Request::options;
}

fn request_name(request: LockRequest, name: impl Into<Cow<'static, str>>) -> LockRequest {
    LockRequest::name(request, name)
}

fn acquire(
    request: LockRequest,
) -> impl Future<Output = Result<LockGuard, LockError>> + Send + 'static {
    LockRequest::acquire(request)
}

fn try_acquire(
    request: LockRequest,
) -> impl Future<Output = Result<Option<LockGuard>, LockError>> + Send + 'static {
    LockRequest::try_acquire(request)
}

fn run<F, B>(
    request: LockRequest,
    body: F,
) -> impl Future<Output = Result<B::Output, LockError>> + Send + 'static
where
    F: FnOnce(HeldLock) -> B + Send + 'static,
    B: Future<Output: Send> + Send + 'static,
{
    LockRequest::run::<F, B>(request, body)
}

/// A body that stays on its thread makes a call that does, too.
fn run_here<F, B>(
    request: LockRequest,
    body: F,
) -> impl Future<Output = Result<B::Output, LockError>>
where
    F: FnOnce(HeldLock) -> B,
    B: Future,
{
    LockRequest::run::<F, B>(request, body)
}

fn guard(guard: &LockGuard) -> &HeldLock {
    ordinary::<LockGuard>();
    let _: fn(&LockGuard) -> &<LockGuard as Deref>::Target = Deref::deref;
    guard
}

fn release(guard: LockGuard) -> impl Future<Output = Result<(), LockError>> + Send + 'static {
    LockGuard::release(guard)
}

fn guard_scope<'a, F: Future>(guard: &'a LockGuard, future: F) -> GuardScope<'a, F> {
    LockGuard::scope::<F>(guard, future)
}

fn guard_scope_is_a_future<'a, F: Future + Send>(
    scope: GuardScope<'a, F>,
) -> impl Future<Output = Result<F::Output, LockError>> + std::fmt::Debug + Send + 'a
where
    F: 'a,
{
    scope
}

fn held() {
    ordinary::<HeldLock>();
    cloned::<HeldLock>();
    let _: fn(&HeldLock) -> bool = HeldLock::is_lost;
    let _: fn(&HeldLock) -> Duration = HeldLock::remaining;
    let _: fn(&HeldLock) -> &str = HeldLock::key;
    let _: fn(&HeldLock) -> &str = HeldLock::owner;
    let _: fn(&HeldLock) -> Result<(), LockError> = HeldLock::check;
    let _: fn(&HeldLock) -> Result<FencingToken, LockError> = HeldLock::blocking_fencing_token;
    let _: fn(&HeldLock, Duration) -> Result<(), LockError> = HeldLock::blocking_extend;
    let _: fn(&http::Extensions) -> Result<HeldLock, LockError> = HeldLock::of_request;
}

fn lost(held: &HeldLock) -> impl Future<Output = ()> + Send {
    HeldLock::lost(held)
}

fn extend(held: &HeldLock, lease: Duration) -> impl Future<Output = Result<(), LockError>> + Send {
    HeldLock::extend(held, lease)
}

fn fencing_token(held: &HeldLock) -> impl Future<Output = Result<FencingToken, LockError>> + Send {
    HeldLock::fencing_token(held)
}

fn token(token: FencingToken) -> u64 {
    plain::<FencingToken>();
    displayed::<FencingToken>();
    fn ordered<T: Ord>() {}
    ordered::<FencingToken>();
    const _: &str = FencingToken::HEADER;
    const fn constant(token: FencingToken) -> (u64, i64) {
        (FencingToken::get(token), FencingToken::as_i64(token))
    }
    token.into()
}

fn key() {
    ordinary::<LockKey>();
    cloned::<LockKey>();
    displayed::<LockKey>();
    let _: fn(&LockKey) -> Result<(), LockError> = LockKey::check;
    let _: fn(&LockKey) -> &str = LockKey::as_str;
    let _: fn(&LockKey) -> &str = LockKey::template;
}

fn literal(text: impl Into<Cow<'static, str>>) -> LockKey {
    LockKey::literal(text)
}

/// Settings can be constants.
const OPTIONS: LockOptions = LockOptions::new()
    .wait(Duration::ZERO)
    .lease(Duration::from_secs(1))
    .max_hold(Duration::from_secs(2))
    .on_lost(OnLost::Signal)
    .release(Release::Background)
    .not_reentrant()
    .strict()
    .fencing()
    .max_waiters(3);

fn options() {
    type Options = LockOptions;
    ordinary::<Options>();
    cloned::<Options>();
    fn compared<T: Default + Eq>() {}
    compared::<Options>();
    let _: fn() -> Options = Options::new;
    let _: fn(Options, Duration) -> Options = Options::wait;
    let _: fn(Options, Duration) -> Options = Options::lease;
    let _: fn(Options, Duration) -> Options = Options::max_hold;
    let _: fn(Options, OnLost) -> Options = Options::on_lost;
    let _: fn(Options, Release) -> Options = Options::release;
    let _: fn(Options) -> Options = Options::not_reentrant;
    let _: fn(Options) -> Options = Options::strict;
    let _: fn(Options) -> Options = Options::fencing;
    let _: fn(Options, usize) -> Options = Options::max_waiters;
}

fn options_name(options: LockOptions, name: impl Into<Cow<'static, str>>) -> LockOptions {
    LockOptions::name(options, name)
}

/// Without a wildcard: a third choice would break this, as it would break users.
fn choices(on_lost: OnLost, release: Release) -> (OnLost, Release) {
    plain::<OnLost>();
    plain::<Release>();
    match on_lost {
        OnLost::Cancel | OnLost::Signal => {}
    }
    match release {
        Release::Await | Release::Background => {}
    }
    (OnLost::default(), Release::default())
}

fn lock_error() {
    error::<LockError>();
    ordinary::<LockError>();
    let _: fn(&LockError) -> LockErrorKind = LockError::kind;
    let _: fn(&LockError) -> Option<&str> = LockError::key;
    let _: fn(&LockError) -> Option<&str> = LockError::owner;
    let _: fn(&LockError) -> Option<Duration> = LockError::waited;
    let _: fn(&LockError) -> Option<Duration> = LockError::retry_after;
    let _: fn(&LockError) -> bool = LockError::is_retryable;
}

fn error_kind(kind: LockErrorKind) {
    plain::<LockErrorKind>();
    match kind {
        LockErrorKind::Backend
        | LockErrorKind::Config
        | LockErrorKind::ForeignValue
        | LockErrorKind::HoldLimit
        | LockErrorKind::InvalidKey
        | LockErrorKind::Lost { completed: true | false }
        | LockErrorKind::NotInstalled
        | LockErrorKind::QueueFull
        | LockErrorKind::Reentrant
        | LockErrorKind::ShutDown
        | LockErrorKind::Timeout => {}
        _ => {}
    }
}

fn memory_store() {
    ordinary::<MemoryStore>();
    cloned::<MemoryStore>();
    let _: fn() -> MemoryStore = MemoryStore::default;
    let _: fn() -> MemoryStore = MemoryStore::new;
    let _: fn(&MemoryStore, &str) -> Option<String> = MemoryStore::get;
    let _: fn(&MemoryStore, &str, &str, Option<Duration>) = MemoryStore::insert_foreign;
    let _: fn(&MemoryStore, &str) = MemoryStore::insert_foreign_type;
    let _: fn(&MemoryStore, &str) = MemoryStore::remove;
}

fn lock_scope() {
    ordinary::<LockScope>();
    cloned::<LockScope>();
    let _: fn() -> LockScope = LockScope::current;
}

fn instrument<F: Future>(scope: LockScope, future: F) -> Instrumented<F> {
    LockScope::instrument::<F>(scope, future)
}

/// It can be spawned.
fn instrumented_is_a_future<F: Future + Send + 'static>(
    future: Instrumented<F>,
) -> impl Future<Output = Result<F::Output, LockError>> + std::fmt::Debug + Send + 'static {
    future
}
