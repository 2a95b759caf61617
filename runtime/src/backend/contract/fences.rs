//! Fencing tokens.

use super::*;
use crate::backend::Issued;

on_every_store! {
    a_request_for_a_token_may_take_a_free_lock,
    only_the_owner_gets_a_token,
    tokens_grow_from_hold_to_hold,
    tokens_of_one_key_say_nothing_of_another,
}

async fn token(channel: &dyn Channel, lock: &Lock) -> u64 {
    match channel.issue_token(lock, Some(LEASE)).await.unwrap() {
        Issued::Token(token) => token,
        other => panic!("no token for {lock:?}: {other:?}"),
    }
}

async fn tokens_grow_from_hold_to_hold(store: &dyn TestStore) {
    let channel = store.channel().await;
    let mut last = 0;
    for owner in ["a", "b", "c"] {
        let ours = lock("k", owner);
        // Get several tokens per hold, and more than one per microsecond.
        for _ in 0..20 {
            let next = token(&*channel, &ours).await;
            assert!(next > last, "{next} after {last}");
            assert!(next < 1 << 53, "{next} needs more than 53 bits");
            last = next;
        }
        channel.release(&ours, CLAIM).await.unwrap();
    }
}

async fn only_the_owner_gets_a_token(store: &dyn TestStore) {
    let channel = store.channel().await;
    let (ours, theirs) = (lock("k", "ours"), lock("k", "theirs"));
    assert_eq!(channel.issue_token(&ours, None).await.unwrap(), Issued::Gone);
    hold(&*channel, &theirs).await;
    for take in [None, Some(LEASE)] {
        let issued = channel.issue_token(&ours, take).await.unwrap();
        assert_eq!(issued, Issued::HeldBy("theirs".into()));
    }
}

async fn a_request_for_a_token_may_take_a_free_lock(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    token(&*channel, &ours).await;
    assert_eq!(store.get("k").as_deref(), Some("ours"));
    let remaining = channel.inspect(&"k".into()).await.unwrap().unwrap().remaining;
    assert!(remaining > LEASE / 2, "{remaining:?}");
}

async fn tokens_of_one_key_say_nothing_of_another(store: &dyn TestStore) {
    let channel = store.channel().await;
    for key in ["a", "{a}", "b"] {
        token(&*channel, &lock(key, "ours")).await;
    }
}
