//! Which holds are renewed by one request. On a database, each request costs a flush of the disk.

use distlock::{LockClient, LockGuard, LockKey};
use tokio::time::sleep;

use crate::network::{Fault, Network, Request, play};
use crate::{LEASE, ms, seconds};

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
fn hold_is_renewed_early_by_at_most_a_tenth_of_its_interval() {
    play(async |network| {
        let client = network.client().await;
        let mut guards = Vec::new();
        for key in ["due", "nearly due", "later"] {
            guards.push(hold(&client, key).await);
            sleep(ms(1_500)).await;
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
        sleep(ms(2_500)).await;
        let nearly_due = hold(&client, "nearly due").await;
        network.next("renew", Fault::Unsent);

        network.sent(Request::Named("renew")).await;
        sleep(seconds(2)).await;

        let renewed = [retried, nearly_due].map(|it| it.remaining() > LEASE - seconds(3));
        assert_eq!(renewed, [true, false]);
    });
}
