//! Releases that must be retried, must wait, or must follow a certain request.

use std::pin::pin;

use distlock::LockKey;
use distlock::settings::Release;
use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::network::{Fault, Request, play};
use crate::{KEY, LEASE, REPEATED, RETRIED, key, ms, seconds};

#[test]
fn release_that_fails_immediately_is_retried() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).acquire().await.unwrap();
        network.next("release", Fault::Unsent);

        drop(guard);

        network.expect_free_after(RETRIED).await;
    });
}

/// The client of another process bypasses the network, so the store answers within the poll.
#[test]
fn release_that_a_store_in_memory_refuses_is_retried() {
    play(async |network| {
        let guard = network.other().lock(key()).acquire().await.unwrap();
        network.store().go_down();

        drop(guard);
        network.store().come_up();

        network.expect_free_after(RETRIED).await;
    });
}

/// The answer on a newer connection would prove nothing about the acquire.
#[test]
fn late_acquire_is_released_though_another_call_has_reconnected() {
    play(async |network| {
        let client = network.client().await;
        network.next("acquire", Fault::Late(seconds(5)));
        let mut call = Box::pin(client.lock(key()).acquire());
        assert!(call.as_mut().now_or_never().is_none());
        sleep(ms(10)).await;
        drop(client.lock(LockKey::literal("other")).acquire().await.unwrap());

        drop(call);

        network.expect_free_after(REPEATED).await;
    });
}

#[test]
fn late_acquire_is_released_though_the_first_release_is_answered_in_its_first_poll() {
    play(async |network| {
        let client = network.client().await;
        network.next("acquire", Fault::Late(seconds(5)));
        let guard = client.lock(key()).acquire().await.unwrap();
        // This opens the caller's connection again, so that the release is not left to the driver.
        client.lock(LockKey::literal("other")).run(async |_| ()).await.unwrap();
        network.next("release", Fault::ImmediateReply);

        drop(guard);

        network.expect_free_after(REPEATED).await;
    });
}

/// The acquire arrives more than a lease after it has failed, but less than a lease after the release.
#[test]
fn late_acquire_is_released_for_a_whole_lease_after_its_hold() {
    play(async |network| {
        let client = network.client().await;
        network.next("acquire", Fault::Late(LEASE * 5 / 4));
        let guard = client.lock(key()).acquire().await.unwrap();
        sleep(LEASE * 3 / 4).await;

        drop(guard);

        network.expect_free_after(REPEATED).await;
    });
}

#[test]
fn release_is_retried_for_the_lease_of_the_last_renewal() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).lease(seconds(1)).acquire().await.unwrap();
        guard.extend(LEASE).await.unwrap();
        // The store keeps the lock for a lease from this renewal, which outlasts the local deadline.
        network.next("renew", Fault::Outage(LEASE - seconds(5)));
        network.sent(Request::Named("renew")).await;
        sleep(ms(10)).await;

        drop(guard);

        network.expect_free_after(RETRIED).await;
    });
}

#[test]
fn release_is_retried_for_the_lease_that_an_unanswered_confirmation_asked_for() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).lease(seconds(1)).acquire().await.unwrap();
        let mut waiter = pin!(client.lock(key()).wait(seconds(1)).acquire());
        assert!(waiter.as_mut().now_or_never().is_none());
        network.next("renew", Fault::Outage(LEASE / 2));

        drop(guard);
        waiter.await.unwrap_err();

        network.expect_free_after(RETRIED).await;
    });
}

#[test]
fn postponed_release_is_sent_also_by_a_caller_that_has_to_wait() {
    play(async |network| {
        let client = network.client().await;
        let reader = client.lock(key()).shared().acquire().await.unwrap();
        let second = client.lock(key()).shared().release(Release::Background);
        second.run(async |_| ()).await.unwrap();
        let mut writer = pin!(client.lock(key()).wait(seconds(1)).acquire());
        assert!(writer.as_mut().now_or_never().is_none());

        drop(reader);

        drop(writer.await.unwrap());
    });
}

#[test]
fn key_rests_for_its_min_hold_whichever_request_of_the_release_is_lost() {
    for request in ["renew", "replace"] {
        play(async |network| {
            let (client, min_hold) = (network.client().await, seconds(10));
            let guard = client.lock(key()).min_hold(min_hold).acquire().await.unwrap();
            let holder = guard.owner().to_owned();
            network.next(request, Fault::Lost);

            guard.release().await.unwrap();

            sleep(min_hold - seconds(1)).await;
            let owner = network.store().get(KEY).expect("the key stays");
            assert_ne!(owner, holder, "a late renewal must miss the resting lock");
            network.expect_free_after(RETRIED).await;
        });
    }
}

#[test]
fn late_acquire_refuses_no_later_call_of_its_own_process() {
    for wait in [ms(0), ms(100)] {
        play(async |network| {
            let client = network.client().await;
            network.next("acquire", Fault::Late(seconds(15)));
            drop(client.lock(key()).try_acquire().await);
            network.calm_for(ms(1)).await;
            assert!(network.is_in_use(KEY));

            client.lock(key()).wait(wait).run(async |_| ()).await.unwrap();
        });
    }
}

#[test]
fn shutdown_waits_for_a_release_that_has_failed() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).acquire().await.unwrap();
        network.outage(seconds(5));
        drop(guard);

        client.shutdown(LEASE).await.unwrap();

        assert!(!network.is_in_use(KEY));
    });
}

#[test]
fn call_with_several_keys_gives_them_back_before_it_queues_for_a_hot_one() {
    play(async |network| {
        let (client, keys) = (network.client().await, ["a", "b", "hot"].map(LockKey::literal));
        let held = keys.clone().map(|key| network.other().lock(key).acquire());
        let mut guards = try_join_all(held).await.unwrap();
        let _call = tokio::spawn(client.lock_all(keys.clone()).acquire());
        sleep(ms(100)).await;
        let _waiter = tokio::spawn(client.lock(keys[2].clone()).acquire());

        drop(guards.remove(0));

        sleep(ms(100)).await;
        assert!(!network.is_in_use("a"));
    });
}
