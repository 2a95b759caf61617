//! What a store's errors, hangs, panics and late requests cost.

use std::error::Error;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use distlock::store::{BoxError, PermanentError};
use distlock::{LockClient, LockError, LockErrorKind, distributed_lock};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::gated::{Gate, client_behind};
use crate::mock::{Fault, Server};
use crate::paused::paused;
use crate::{key, ms, secs};

#[distributed_lock(key = "k", client = locks, on_unavailable = "run_unlocked")]
async fn runs_in_an_outage(locks: &LockClient) -> Result<(), LockError> {
    Ok(())
}

#[test]
fn error_of_the_store_is_an_outage_and_the_source_of_ours() {
    paused(async {
        let store = Server::healthy().store();
        let locks = store.client().await;
        store.plant("", "", Fault::Error);

        for wait in [secs(0), secs(3)] {
            let error = locks.lock(key("k")).wait(wait).acquire().await.unwrap_err();

            assert_eq!((error.kind(), error.is_retryable()), (LockErrorKind::Backend, true));
            assert_eq!(source_of(&error), Some(io::ErrorKind::ConnectionReset), "{error}");
        }
        runs_in_an_outage(&locks).await.unwrap();
    });
}

#[test]
fn permanent_error_fails_immediately_and_is_no_outage() {
    paused(async {
        let store = Server::healthy().store();
        let (locks, start) = (store.client().await, Instant::now());
        store.plant("", "", Fault::PermanentError);

        let error = runs_in_an_outage(&locks).await.unwrap_err();

        assert_eq!((error.kind(), error.is_retryable()), (LockErrorKind::Backend, false));
        assert_eq!(source_of(&error), Some(io::ErrorKind::NotFound), "{error}");
        assert!(start.elapsed() < secs(1));
    });
}

/// Fails each request with its function's error, once the password is revoked.
struct Login(AtomicBool, fn(PermanentError) -> BoxError);

impl Gate for Login {
    async fn pass(&self) -> Result<impl Send, BoxError> {
        if self.0.load(SeqCst) {
            Err(self.1(PermanentError::new("wrong password")))
        } else {
            Ok(())
        }
    }
}

#[test]
fn permanent_error_is_no_outage_inside_any_wrapper() {
    #[derive(Debug, thiserror::Error)]
    #[error(transparent)]
    struct Transparent(PermanentError);

    let wrappers: [fn(PermanentError) -> BoxError; 3] = [
        |error| anyhow::Error::from(error).into(),
        |error| anyhow::Error::from(error).context("cannot sign in").into(),
        |error| Transparent(error).into(),
    ];
    for wrap in wrappers {
        paused(async {
            let login = Arc::new(Login(false.into(), wrap));
            let locks = client_behind(&login, Server::healthy().store()).await;
            login.0.store(true, SeqCst);

            let error = runs_in_an_outage(&locks).await.unwrap_err();

            assert_eq!(error.to_string().matches("wrong password").count(), 1, "{error}");
        });
    }
}

#[test]
fn panic_fails_its_call_and_is_no_outage() {
    paused(async {
        let store = Server::healthy().store();
        let locks = store.client().await;
        store.plant("take", "k", Fault::Panic);

        let error = runs_in_an_outage(&locks).await.unwrap_err();

        assert!(error.to_string().contains("LockStore::take panicked: a planted bug"), "{error}");
        locks.lock(key("other")).run(async |_| ()).await.unwrap();
    });
}

#[test]
fn request_that_hangs_ends_although_the_store_answers_others() {
    paused(async {
        let store = Server::healthy().store();
        let (locks, start) = (store.client().await, Instant::now());
        store.plant("take", "k", Fault::Hang);
        let others = async {
            loop {
                locks.lock(key("other")).run(async |_| ()).await.unwrap();
            }
        };

        let error = tokio::select! {
            tried = locks.lock(key("k")).try_acquire() => tried.unwrap_err(),
            () = others => unreachable!(),
        };

        assert!(error.to_string().contains("response_timeout"), "{error}");
        assert!(start.elapsed() < ms(1_100), "{:?}", start.elapsed());
    });
}

#[test]
fn renewal_that_fails_loses_only_its_own_lock_and_names_the_cause() {
    let faults = [
        (Fault::Error, "connection reset"),
        (Fault::Hang, "answer"),
        (Fault::Panic, "LockStore::renew panicked: a planted bug"),
        (Fault::PermanentError, "no such table"),
    ];
    for (fault, cause) in faults {
        for lease in [ms(600), secs(10)] {
            paused(async {
                let store = Server::healthy().store();
                let locks = store.builder().lease(lease).connect().await.unwrap();
                store.plant("renew", "bad", fault);
                let hold = |name| locks.lock(key(name)).run(|_| sleep(lease * 3));

                let (first, bad, last) = tokio::join!(hold("a"), hold("bad"), hold("z"));

                assert!(first.is_ok() && last.is_ok(), "{fault:?}, {lease:?}: {first:?} {last:?}");
                let error = bad.unwrap_err();
                assert!(error.to_string().contains(cause), "{fault:?}, {lease:?}: {error}");
            });
        }
    }
}

#[test]
fn lost_lock_has_the_stores_error_as_source() {
    paused(async {
        let store = Server::healthy().store();
        let locks = store.client().await;
        store.plant("renew", "k", Fault::Error);

        let error = locks.lock(key("k")).run(|_| pending::<()>()).await.unwrap_err();

        assert_eq!(source_of(&error), Some(io::ErrorKind::ConnectionReset), "{error}");
    });
}

#[test]
fn lost_lock_says_whether_another_owner_has_the_key() {
    for (time, cause) in [(secs(0), "nobody holds the key"), (secs(60), "another owner holds")] {
        paused(async {
            let server = Server::healthy();
            let locks = server.store().client().await;

            let call = locks.lock(key("k")).run(async |_| {
                server.overwrite("k", "an operator", time);
                pending::<()>().await;
            });

            let error = call.await.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        });
    }
}

/// Requests overtake each other, since each takes 1 to 4 ms to arrive.
#[test]
fn callers_that_hang_up_block_no_key() {
    paused(async {
        let server = Server::healthy();
        let (one, other) = (server.store().client().await, server.store().client().await);
        let mut refused = 0;
        for round in 0..500 {
            let key = key(&format!("k{round}"));
            drop(timeout(ms(round % 3), one.lock(&key).acquire()).await);
            sleep(ms(20)).await;

            refused += u32::from(other.lock(key).try_acquire().await.unwrap().is_none());
        }
        assert_eq!(refused, 0);
    });
}

#[test]
fn take_that_arrives_after_it_has_failed_is_released() {
    paused(async {
        let server = Server::healthy();
        let (store, other) = (server.store(), server.store().client().await);
        let locks = store.client().await;
        store.plant("take", "k", Fault::LateOnce(ms(500)));

        locks.lock(key("k")).try_acquire().await.unwrap_err();
        sleep(ms(501)).await;
        assert_eq!(server.locked_keys(), ["k"]);

        other.lock(key("k")).run(async |_| ()).await.unwrap();
    });
}

#[test]
fn shutdown_after_a_hang_up_leaves_no_key() {
    paused(async {
        let server = Server::healthy();
        let store = server.store();
        let locks = store.client().await;
        store.plant("take", "k", Fault::SlowOnce(ms(300)));
        timeout(ms(10), locks.lock(key("k")).acquire()).await.unwrap_err();

        locks.shutdown(secs(5)).await.unwrap();

        // The process has exited.
        store.plant("", "", Fault::Hang);
        sleep(secs(1)).await;
        assert_eq!(server.locked_keys(), [""; 0]);
    });
}

/// A take fails, and arrives 15 s late. Its retry wins and gets a token, but the caller stalls for 16 s.
#[test]
fn stalled_caller_gets_a_higher_token_than_the_holder_in_between() {
    paused(async {
        let server = Server::healthy();
        let (store, other) = (server.store(), server.store().client().await);
        let locks = store.client().await;
        store.plant("take", "k", Fault::LateOnce(secs(15)));
        let mut stalled = Box::pin(locks.lock(key("k")).fencing().wait(secs(60)).acquire());
        while !server.has_issued_a_token() {
            timeout(ms(1), &mut stalled).await.unwrap_err();
        }
        sleep(secs(11)).await;
        let call = other.lock(key("k")).run(async |held| held.fencing_token().await);
        let between = call.await.unwrap().unwrap();
        sleep(secs(5)).await;

        let last = stalled.await.unwrap().fencing_token().await.unwrap();

        assert!(last > between, "{between}, then {last}");
    });
}

/// Two connections serve about 400 requests a second, so renewals queue for longer than `response_timeout`.
#[test]
fn small_pool_keeps_many_locks_and_serves_a_burst() {
    paused(async {
        let locks = Server::healthy().store().with_connections(2).client().await;
        let request = |name: String| locks.lock(key(&name)).wait(secs(30));
        let guards =
            join_all((0..700).map(|number| request(format!("held:{number}")).acquire())).await;
        let guards: Vec<_> = guards.into_iter().map(Result::unwrap).collect();

        let calls = (0..1_000).map(|number| request(format!("k:{number}")).run(async |_| ()));
        let failed = join_all(calls).await.into_iter().filter(Result::is_err).count();
        sleep(secs(25)).await;

        let lost = guards.iter().filter(|guard| guard.is_lost()).count();
        assert_eq!((failed, lost), (0, 0));
        let releases = join_all(guards.into_iter().map(|guard| guard.release())).await;
        assert!(releases.iter().all(Result::is_ok));
        assert_eq!(locks.stats().failed_releases, 0);
    });
}

fn source_of(error: &LockError) -> Option<io::ErrorKind> {
    error.source()?.downcast_ref().map(io::Error::kind)
}
