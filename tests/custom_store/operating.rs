//! An operator can look at one key of the store, and free it.

use std::future::pending;
use std::time::{Duration, SystemTime};

use distlock::survey::LockState;
use distlock::{LockErrorKind, LockKey};
use tokio::time::{Instant, sleep};

use crate::mock::{Fault, Server};
use crate::paused::paused;
use crate::{key, ms, secs};

#[test]
fn forced_unlock_frees_the_key_and_stops_its_holder_at_the_next_renewal() {
    paused(async {
        let server = Server::healthy();
        let (service, operator) = (server.store().client().await, server.store().client().await);
        let hanging = tokio::spawn(service.lock(key("k")).run(|_| pending::<()>()));
        sleep(secs(1)).await;
        let start = Instant::now();

        let unlocked = operator.force_unlock(key("k")).await.unwrap();

        assert!(unlocked.was_held() && unlocked.may_still_run(), "{unlocked:?}");
        assert_eq!(server.locked_keys(), [""; 0]);
        assert!(matches!(hanging.await.unwrap().unwrap_err().kind(), LockErrorKind::Lost { .. }));
        assert!(start.elapsed() < secs(4));
        assert!(!operator.force_unlock(key("k")).await.unwrap().was_held());
    });
}

#[test]
fn forced_unlock_spares_the_successor_of_the_holder_that_was_seen() {
    paused(async {
        let server = Server::healthy();
        let (service, operator) = (server.store().client().await, server.store().client().await);
        let first = service.lock(key("k")).acquire().await.unwrap();
        let seen = operator.inspect(key("k")).await.unwrap();
        first.release().await.unwrap();
        let _second = service.lock(key("k")).acquire().await.unwrap();

        let unlocked = operator.force_unlock(&seen.holders()[0]).await.unwrap();

        assert!(!unlocked.was_held());
        assert_eq!(server.locked_keys(), ["k"]);
    });
}

#[test]
fn forced_unlock_that_is_repeated_spares_the_successor() {
    paused(async {
        let server = Server::healthy();
        let store = server.store();
        let operator = store.client().await;
        server.overwrite("k", "hung", secs(60));
        // The first release fails, but frees the key. All retries fail until a successor has the key.
        store.plant("release", "k", Fault::LateOnce(ms(1)));
        store.plant("release", "k", Fault::Error);

        let (unlocked, ()) = tokio::join!(operator.force_unlock(key("k")), async {
            sleep(ms(500)).await;
            server.overwrite("k", "successor", secs(60));
            store.heal();
        });

        assert!(unlocked.unwrap().was_held());
        assert_eq!(&*operator.holder(key("k")).await.unwrap().unwrap().0, "successor");
    });
}

#[test]
fn read_only_client_frees_no_key() {
    paused(async {
        let server = Server::healthy();
        let viewer = server.store().builder().read_only().connect().await.unwrap();
        server.overwrite("k", "hung", secs(60));

        let error = viewer.force_unlock(key("k")).await.unwrap_err();

        assert_eq!((error.kind(), server.locked_keys().len()), (LockErrorKind::Config, 1));
    });
}

#[test]
fn key_that_rests_for_the_asking_instance_is_not_free() {
    paused(async {
        let locks = Server::healthy().store().client().await;
        locks.lock(key("k")).min_hold(secs(60)).run(async |_| ()).await.unwrap();

        let report = locks.diagnose(key("k"), Duration::ZERO).await.unwrap();

        assert_eq!(report.state, LockState::Resting);
    });
}

/// Its column for owners may have no room for the note that other stores get.
#[test]
fn owners_of_a_jobs_keys_are_as_long_as_those_of_locks() {
    paused(async {
        let server = Server::healthy();
        let locks = server.store().builder().instance("web-1").connect().await.unwrap();
        let job = locks.job(key("job")).at(SystemTime::now()).until_done(secs(60));

        job.run_once(async |_| ()).await.unwrap();

        let keys = server.locked_keys();
        assert!(keys.len() >= 2, "{keys:?}");
        for key in keys {
            let holder = locks.holder(LockKey::verbatim(key)).await.unwrap();
            assert!(
                holder.iter().all(|(owner, _)| owner.len() == "web-1/".len() + 32),
                "{holder:?}"
            );
        }
    });
}
