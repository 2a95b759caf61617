//! Clients, requests, guards, keys and settings.

use std::borrow::Cow;
use std::error::Error;
use std::time::Duration;

use distlock::{
    BlockingClient, BlockingRequest, Credentials, DetachedLock, HeldLock, IntoLockKey, LockClient,
    LockClientBuilder, LockError, LockFormat, LockGuard, LockKey, LockOptions, LockRequest,
};

use crate::{copied, data, displayed, hashed};

// The pages of the documentation have addresses that others link to.
use distlock::guide::{
    by_hand as _, choosing as _, coming_from as _, command as _, compatibility as _, errors as _,
    etcd as _, fencing as _, guarantees as _, jobs as _, keys as _, kinds as _, metrics as _,
    mysql as _, nesting as _, operating as _, options as _, postgres as _, redisson as _,
    shutdown as _, testing as _, waiting as _, zookeeper as _,
};
use distlock::stores as _;

fn client() {
    let _: fn() -> Result<LockClient, LockError> = LockClient::installed;
    let _: fn(&LockClient) = LockClient::listen;
    let _: fn(&LockClient, &LockKey) -> bool = LockClient::holds;
    let _: fn(&LockClient, &LockKey) -> bool = LockClient::holds_shared;
    let _: fn(&LockClient, &LockKey) = LockClient::assert_holds;
}

fn lock(client: &LockClient, key: impl IntoLockKey) -> LockRequest {
    LockClient::lock(client, key)
}

fn blocking_lock(client: &BlockingClient, key: impl IntoLockKey) -> BlockingRequest {
    BlockingClient::lock(client, key)
}

fn migrate(client: &LockClient) -> impl Future<Output = Result<(), LockError>> + Send {
    LockClient::migrate(client)
}

fn builder() {
    type Builder = LockClientBuilder;
    let _: fn(Builder, LockFormat) -> Builder = Builder::format;
    let _: fn(Builder, Duration) -> Builder = Builder::leave_free;
    let _: fn(Builder) -> Builder = Builder::without_sharded_channels;
}

fn builder_credentials<F, C>(builder: LockClientBuilder, ask: F) -> LockClientBuilder
where
    F: Fn() -> C + Send + Sync + 'static,
    C: Future<Output = Result<Credentials, Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    LockClientBuilder::credentials::<F, C>(builder, ask)
}

fn builder_certificate<F>(builder: LockClientBuilder, ask: F) -> LockClientBuilder
where
    F: Fn() -> Result<(Vec<u8>, Vec<u8>), Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
{
    LockClientBuilder::tls_client_cert_from::<F>(builder, ask)
}

fn credentials(
    username: impl Into<String>,
    password: impl Into<String>,
    password_alone: impl Into<String>,
) -> [Credentials; 2] {
    data::<Credentials>();
    [Credentials::new(username, password), Credentials::password(password_alone)]
}

fn format(format: LockFormat) -> LockFormat {
    data::<LockFormat>();
    copied::<LockFormat>();
    hashed::<LockFormat>();
    match format {
        LockFormat::Distlock | LockFormat::Redisson => {}
        _ => {}
    }
    LockFormat::default()
}

fn request() {
    type Request = LockRequest;
    let _: fn(Request) -> Request = Request::shared;
    let _: fn(Request, u32) -> Request = Request::max_holders;
    let _: fn(Request, Duration) -> Request = Request::min_hold;
    let _: fn(Request, Duration) -> Request = Request::retry_errors;
}

/// Settings can be constants.
const OPTIONS: LockOptions = LockOptions::new()
    .shared()
    .max_holders(3)
    .min_hold(Duration::from_secs(30))
    .retry_errors(Duration::from_secs(5));

fn options() {
    type Options = LockOptions;
    let _: fn(Options) -> Options = Options::shared;
    let _: fn(Options, u32) -> Options = Options::max_holders;
    let _: fn(Options, Duration) -> Options = Options::min_hold;
    let _: fn(Options, Duration) -> Options = Options::retry_errors;
}

fn held() {
    let _: fn(&HeldLock) = HeldLock::give_up_min_hold;
}

fn verbatim(text: impl Into<Cow<'static, str>>) -> LockKey {
    LockKey::verbatim(text)
}

/// A key may be borrowed, or be a type of the user's own.
fn into_lock_key<'a>() {
    struct Own;
    impl IntoLockKey for Own {
        fn into_lock_key(self) -> LockKey {
            LockKey::literal("own")
        }
    }
    let _: fn(LockKey) -> LockKey = IntoLockKey::into_lock_key;
    let _: fn(&'a LockKey) -> LockKey = IntoLockKey::into_lock_key;
}

fn detached() {
    data::<DetachedLock>();
    hashed::<DetachedLock>();
    displayed::<DetachedLock>();
    let _: fn(&str) -> Result<DetachedLock, LockError> = std::str::FromStr::from_str;
    let _: fn(&DetachedLock) -> &str = DetachedLock::key;
}

fn detach(
    guard: LockGuard,
    within: Duration,
) -> impl Future<Output = Result<DetachedLock, LockError>> + Send + 'static {
    LockGuard::detach(guard, within)
}

fn put_back(
    guard: LockGuard,
    detached: &DetachedLock,
    within: Duration,
) -> impl Future<Output = Result<(), LockError>> + Send {
    LockGuard::put_back(guard, detached, within)
}

/// The future borrows nothing.
fn attach(
    client: &LockClient,
    detached: &DetachedLock,
) -> impl Future<Output = Result<LockGuard, LockError>> + Send + use<> {
    LockClient::attach(client, detached)
}
