//! `fallback` answers for a store that fails, and does not hide a mistake in the program.

use std::fmt::{Debug, Display};
use std::time::Duration;

use async_trait::async_trait;
use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use testkit::{RedisServer, patient};

use super::client_without_server;

type Answer = Result<&'static str, LockError>;

const LEASE: Duration = Duration::from_mins(1);

#[tokio::test]
async fn missing_default_client_is_returned() {
    assert_eq!(each_shape(LEASE).await, [Err(LockErrorKind::NotInstalled); SHAPES]);
}

#[tokio::test]
async fn invalid_setting_is_returned() {
    let answers = LockClient::in_memory().scope_default(each_shape(Duration::ZERO)).await;

    assert_eq!(answers, [Err(LockErrorKind::Config); SHAPES]);
}

#[tokio::test]
async fn outage_gets_the_fallback() {
    let answers = client_without_server().scope_default(each_shape(LEASE)).await;

    assert_eq!(answers, [Ok("fallback"); SHAPES]);
}

// Synchronous functions block this thread, while the others serve the connection.
#[tokio::test(flavor = "multi_thread")]
async fn changed_password_gets_the_fallback() {
    #[distributed_lock(key = "mail", wait = "0s")]
    async fn without_fallback() -> Answer {
        Ok("ran")
    }
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "shop", "on", ">old", "~*", "&*", "+@all"]);
    let url = format!("redis://shop:old@{}", server.address());
    let locks = patient(url).connect().await.unwrap();
    assert_eq!(locks.scope_default(each_shape(LEASE)).await, [Ok("ran"); SHAPES]);

    server.run::<()>(&["ACL", "SETUSER", "shop", "resetpass", ">new"]);
    server.run::<()>(&["CLIENT", "KILL", "USER", "shop"]);

    testkit::eventually("the password is rejected", Duration::from_secs(30), async || {
        let error = locks.scope_default(without_fallback()).await.unwrap_err();
        error.to_string().contains("password")
    })
    .await;
    assert_eq!(locks.scope_default(each_shape(LEASE)).await, [Ok("fallback"); SHAPES]);
}

#[tokio::test]
async fn fallback_with_gets_the_mistake() {
    #[distributed_lock(key = "mail", fallback_with = |error| Ok(Some(error.kind())))]
    async fn mail() -> Result<Option<LockErrorKind>, LockError> {
        Ok(None)
    }

    assert_eq!(mail().await.unwrap(), Some(LockErrorKind::NotInstalled));
}

#[tokio::test]
async fn mistake_is_returned_beside_an_opaque_type() {
    #[distributed_lock(key = "mail", fallback = Ok("fallback"))]
    fn opaque_value() -> Result<impl Debug, LockError> {
        Ok("ran")
    }
    #[distributed_lock(key = "mail", fallback = Ok::<_, LockError>("fallback"))]
    async fn opaque_error() -> Result<&'static str, impl Debug> {
        Ok("ran")
    }

    assert_eq!(opaque_value().unwrap_err().kind(), LockErrorKind::NotInstalled);
    assert!(format!("{:?}", opaque_error().await.unwrap_err()).contains("install_default"));
}

/// `tests/telemetry/fallbacks.rs` shows that the mistake is then logged.
#[tokio::test]
async fn return_type_without_room_for_the_error_gets_the_fallback() {
    #[distributed_lock(key = "mail", fallback = "fallback", on_lost = "signal")]
    async fn text() -> &'static str {
        "ran"
    }
    #[distributed_lock(key = "mail", fallback = Err(7))]
    fn other_error() -> Result<(), u8> {
        Ok(())
    }
    #[distributed_lock(key = "mail", fallback = Err(error))]
    fn generic<E>(error: E) -> Result<(), E> {
        Ok(())
    }
    #[distributed_lock(key = "mail", fallback = name)]
    fn opaque(name: String) -> impl Display {
        String::from("ran")
    }
    #[distributed_lock(key = "mail", fallback = Err(7))]
    fn opaque_error() -> Result<(), impl Display> {
        Ok(())
    }

    assert_eq!(text().await, "fallback");
    assert_eq!([other_error(), generic(7)], [Err(7); 2]);
    assert_eq!(format!("<{}>", opaque("fallback".into())), "<fallback>");
    assert_eq!(opaque_error().unwrap_err().to_string(), "7");
}

const SHAPES: usize = 8;

/// Calls a function of each shape that has a `fallback` and returns a `Result`.
async fn each_shape(lease: Duration) -> [Result<&'static str, LockErrorKind>; SHAPES] {
    #[distributed_lock(key = "mail", wait = "0s", lease = lease, fallback = Ok("fallback"))]
    async fn asynchronous(lease: Duration) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(key = "mail", wait = "0s", lease = lease, fallback = Ok(text.leak()))]
    async fn consuming(lease: Duration, text: String) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(
        key = "mail", wait = "0s", lease = lease, fallback = Ok("fallback"), on_lost = "signal"
    )]
    async fn signalled(lease: Duration) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(
        keys = ["mail", "post"], wait = "0s", lease = lease, if_busy = Ok("busy"),
        fallback = Ok("fallback")
    )]
    async fn several_keys(lease: Duration) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(key = "mail", wait = "0s", lease = lease, fallback = Ok("fallback"))]
    fn synchronous(lease: Duration) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(key = "mail", wait = "0s", lease = lease, fallback = Ok(text.leak()))]
    fn synchronous_consuming(lease: Duration, text: String) -> Answer {
        Ok("ran")
    }
    #[distributed_lock(
        key = "mail", wait = "0s", lease = lease, fallback = Ok("fallback"), strict = true
    )]
    fn strict(lease: Duration) -> Answer {
        Ok("ran")
    }
    #[async_trait]
    trait Mailer: Sync {
        #[distributed_lock(key = "mail", wait = "0s", lease = lease, fallback = Ok("fallback"))]
        async fn method(&self, lease: Duration) -> Answer {
            Ok("ran")
        }
    }
    impl Mailer for () {}

    let answers = [
        asynchronous(lease).await,
        consuming(lease, "fallback".into()).await,
        signalled(lease).await,
        several_keys(lease).await,
        synchronous(lease),
        synchronous_consuming(lease, "fallback".into()),
        strict(lease),
        ().method(lease).await,
    ];
    answers.map(|answer| answer.map_err(|error| error.kind()))
}
