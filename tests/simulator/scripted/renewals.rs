//! Which holds are renewed by one request, and how often a renewal is tried within a lease.
//!
//! On a database, each request costs a flush of the disk.

use distlock::{LockClient, LockGuard, LockKey};
use tokio::time::sleep;

use crate::network::{Fault, Network, Request, play};
use crate::{KEY, LEASE, key, ms, seconds};

async fn hold(client: &LockClient, key: &str) -> LockGuard {
    client.lock(LockKey::literal(key.to_owned())).acquire().await.unwrap()
}

fn renewal_requests(network: &Network) -> usize {
    network.requests().into_iter().filter(|name| *name == "renew").count()
}

#[test]
fn holds_that_began_a_moment_apart_share_few_requests() {
    play(async |network| {
        let client = network.builder().lease(seconds(3)).connect().await.unwrap();
        let mut guards = Vec::new();
        for number in 0..300 {
            guards.push(hold(&client, &number.to_string()).await);
            sleep(ms(21)).await;
        }
        let before = renewal_requests(&network);

        sleep(seconds(10)).await;

        let per_second = (renewal_requests(&network) - before) / 10;
        assert!(per_second <= 16, "{per_second}");
        assert!(guards.iter().all(|guard| guard.remaining() > ms(1_900)));
    });
}

#[test]
fn hold_is_renewed_early_by_at_most_half_of_its_interval() {
    play(async |network| {
        let client = network.client().await;
        let mut guards = Vec::new();
        // The interval is 20 s.
        for (key, pause) in [("due", 0), ("nearly due", 9), ("later", 2)] {
            sleep(seconds(pause)).await;
            guards.push(hold(&client, key).await);
        }

        network.sent(Request::Named("renew")).await;
        sleep(ms(100)).await;

        let renewed: Vec<_> = guards.iter().map(|it| it.remaining() > LEASE - seconds(1)).collect();
        assert_eq!((renewed, renewal_requests(&network)), (vec![true, true, false], 1));
    });
}

#[test]
fn retry_of_a_renewal_takes_no_other_hold_along() {
    play(async |network| {
        let client = network.client().await;
        let retried = hold(&client, "retried").await;
        sleep(LEASE / 6 + ms(500)).await;
        let nearly_due = hold(&client, "nearly due").await;
        network.next("renew", Fault::Unsent);

        network.sent(Request::Named("renew")).await;
        sleep(seconds(2)).await;

        let renewed = [retried, nearly_due].map(|it| it.remaining() > LEASE - seconds(3));
        assert_eq!(renewed, [true, false]);
    });
}

/// The alert `DistlockRenewalsRising` fires at three times the usual rate.
#[test]
fn short_lease_at_most_doubles_the_renewals_of_a_long_one() {
    play(async |network| {
        let client = network.client().await;
        let _short = client.lock(key()).name("short").lease(seconds(1)).acquire().await.unwrap();
        let _long = client.lock(LockKey::literal("long")).name("long").acquire().await.unwrap();

        sleep(2 * LEASE).await;

        let stats = client.stats();
        let renewals = stats.locks.iter().find(|it| &*it.name == "long").unwrap().renewed;
        assert!((5..=12).contains(&renewals), "{renewals}");
    });
}

/// A design that waits longer for a late reply has no time left for the third connection.
#[test]
fn short_lease_survives_two_dead_connections_in_a_row() {
    play(async |network| {
        let client = network.client().await;
        let guard = client.lock(key()).lease(seconds(3)).acquire().await.unwrap();
        // The first retry is also sent on the caller's connection, so that one must be dead too.
        for _ in 0..3 {
            network.next("renew", Fault::Slow(LEASE));
        }

        sleep(seconds(10)).await;

        assert!(!guard.is_lost(), "{:?}", network.requests());
        assert_eq!(network.store().get(KEY).as_deref(), Some(guard.owner()));
    });
}
