//! Everything that version 0.1.5 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit a040be85 differs from 6f2704a8, without
//! the hidden names that begin with `__`.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use std::fmt::Debug;
use std::future::{pending, ready};
use std::time::Duration;

use distlock::guide::grpc;
use distlock::tasks::Closing;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};

const GRACE: Duration = Duration::from_secs(25);

fn traits() {
    fn closing<T: Future<Output = ()> + Clone + Debug + Send + Sync + Unpin + 'static>() {}
    closing::<Closing>();
}

#[tokio::test]
async fn server_is_closed_at_the_signal_and_the_client_is_shut_down() {
    let locks = LockClient::in_memory();
    let server = |closing: Closing| async move {
        closing.await;
        Ok::<(), Box<dyn std::error::Error>>(())
    };

    let served: Result<(), LockError> = locks.serve(ready(()), GRACE, server).await;

    served.unwrap();
    let refused = locks.lock(LockKey::literal("late")).acquire().await.unwrap_err();
    assert_eq!(refused.kind(), LockErrorKind::ShutDown);
}

#[tokio::test]
async fn failure_of_the_server_ends_a_spawned_call() {
    let locks = LockClient::in_memory();
    let server = |_| ready(Err::<(), _>("the port is taken"));

    let serving = tokio::spawn(async move { locks.serve(pending::<()>(), GRACE, server).await });

    assert_eq!(serving.await.unwrap().unwrap_err().kind(), LockErrorKind::ShutDown);
}

#[test]
fn url_may_say_that_it_wants_no_tls() {
    LockClient::builder().url("redis://127.0.0.1:1/?ttlSeconds=5&ssl=false").build().unwrap();
}
