//! Holds that are about to expire, or have expired.

use distlock::{LockErrorKind, LockKey};
use tokio::time::sleep;

use crate::network::{Fault, Request, play};
use crate::{KEY, LEASE, key, seconds};

#[test]
fn expired_hold_whose_guard_is_kept_refuses_no_try_lock() {
    play(async |network| {
        let client = network.client().await;
        let expired = client.lock(key()).acquire().await.unwrap();
        network.outage(LEASE);

        network.calm_for(seconds(1)).await;

        assert!(expired.is_lost());
        assert!(client.lock(key()).try_acquire().await.unwrap().is_some());
    });
}

/// Other clients pause for only two seconds after a restart, and the first renewal is due after 20.
#[test]
fn holder_notices_a_restart_between_its_grant_and_the_start_of_its_hold() {
    play(async |network| {
        let client = network.builder().build().unwrap();
        network.next("acquire", Fault::CutAfterReply);
        let guard = client.lock(key()).acquire().await.unwrap();
        network.store().remove(KEY);

        sleep(seconds(1)).await;

        assert!(guard.is_lost());
    });
}

/// The late reply to an earlier renewal shows that the driver's connection is slow, not dead. So the
/// renewal of the key is repeated on the callers' connection, about 40 s after its grant.
#[test]
fn renewal_that_overtakes_a_slow_one_counts_from_its_send() {
    play(async |network| {
        let client = network.builder().response_timeout(LEASE).connect().await.unwrap();
        let earlier =
            client.lock(LockKey::literal("earlier")).lease(2 * LEASE).acquire().await.unwrap();
        // Far enough apart that the two holds are not renewed together.
        sleep(seconds(31)).await;
        let guard = client.lock(key()).acquire().await.unwrap();
        for delay in [20, 30, 2] {
            network.next("renew", Fault::SlowReply(seconds(delay)));
        }

        sleep(seconds(31)).await;
        drop(earlier);
        sleep(seconds(11)).await;

        let (holders, _) = network.store().__look(KEY);
        assert!((LEASE - seconds(5)..=holders[0].1).contains(&guard.remaining()));
    });
}

/// The second release finds the lock gone, but only because the first has freed it.
#[test]
fn repeated_release_counts_no_loss() {
    play(async |network| {
        let client = network.client().await;
        for is_awaited in [true, false] {
            let guard = client.lock(key()).acquire().await.unwrap();
            network.next("release", Fault::ReplyLost);
            if is_awaited {
                guard.release().await.unwrap();
            } else {
                drop(guard);
            }
            sleep(LEASE).await;
        }

        let stats = client.stats();
        assert_eq!((stats.failed_releases, stats.locks.iter().map(|it| it.lost).sum()), (2, 0_u64));
    });
}

#[test]
fn lost_does_not_name_a_failure_from_before_a_successful_extend() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).acquire().await.unwrap();
        network.next("renew", Fault::Unsent);
        network.sent(Request::Named("renew")).await;
        guard.extend(LEASE).await.unwrap();
        // Later renewals only time out, and a timeout does not replace a recorded failure.
        for _ in 0..100 {
            network.next("renew", Fault::Slow(2 * LEASE));
        }

        guard.lost().await;

        let error = guard.check().unwrap_err();
        assert!(error.to_string().contains("did not answer a renewal"), "{error}");
    });
}

#[test]
fn strict_release_within_min_hold_reports_a_key_that_was_overwritten() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).min_hold(LEASE).strict().acquire().await.unwrap();
        network.store().insert_foreign_type(KEY);

        let error = guard.release().await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Lost { completed: true });
    });
}
