//! Fencing tokens from the counters of several nodes.

use super::*;

#[tokio::test(start_paused = true)]
async fn tokens_grow_from_majority_to_majority() {
    assert_tokens_grow(Some(LEASE)).await;
}

#[tokio::test(start_paused = true)]
async fn tokens_issued_after_the_acquire_grow_from_majority_to_majority() {
    assert_tokens_grow(None).await;
}

/// With `take`, the first token request of each hold also acquires the lock.
async fn assert_tokens_grow(take: Option<Duration>) {
    let nodes = nodes::<3>();
    let quorum = quorum(&nodes);
    // Simulate a node whose clock, and thus its token counter, is far ahead.
    let far = lock("k", "far");
    let alone = nodes[0].backend().open().await.unwrap().into_node().unwrap();
    let Issued::Token(issued) = alone.issue_token(&far, Some(LEASE)).await.unwrap() else {
        panic!("no token");
    };
    let ahead = issued + 1_000_000_000;
    alone.raise(&far, ahead).await.unwrap();
    alone.release(&far, CLAIM).await.unwrap();
    let mut last = 0;
    for (round, down) in [2, 0, 1, 0, 2].into_iter().enumerate() {
        nodes[down].cut(true);
        let (channel, ours) = (channel(&quorum).await, lock("k", &format!("owner {round}")));
        if take.is_none() {
            assert_eq!(channel.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);
        }
        let Issued::Token(token) = channel.issue_token(&ours, take).await.unwrap() else {
            panic!("no token");
        };
        assert!(token > ahead && token > last, "{token} after {last}");
        let Issued::Token(again) = channel.issue_token(&ours, None).await.unwrap() else {
            panic!("no token");
        };
        assert!(again > token);
        last = again;
        channel.release(&ours, CLAIM).await.unwrap();
        nodes[down].cut(false);
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_no_majority_noted_is_not_handed_out() {
    let nodes = nodes::<3>();
    let channel = channel(&quorum(&nodes)).await;
    nodes[..2].iter().for_each(|node| {
        node.fates(|what| if what == What::Other { Fate::LOST } else { Fate::PROMPT });
    });
    let issued = channel.issue_token(&lock("k", "a"), Some(LEASE)).await;
    assert_eq!(issued.unwrap_err().kind, StoreErrorKind::Unavailable);
}
