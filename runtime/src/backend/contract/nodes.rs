//! The contract of a store as a node of a quorum.

use futures_util::future::{join, join_all};

use super::*;
use crate::backend::{Freed, Issued};

on_every_store! {
    a_counter_is_raised_by_the_owner_only_and_never_lowered: Node,
    a_node_frees_a_lock_and_notifies_nobody: Node Queue,
    a_round_has_its_contenders_place: Node,
    another_store_says_that_it_cannot_be_a_node: !Node,
    no_acquire_follows_its_own_release: Node,
    the_first_two_contenders_are_notified_of_a_free_lock: Node Queue,
    an_unreachable_contender_is_not_notified_of_a_free_lock: Node Queue,
}

async fn another_store_says_that_it_cannot_be_a_node(store: &dyn TestStore) {
    assert!(store.channel().await.into_node().is_none());
}

async fn a_node_frees_a_lock_and_notifies_nobody(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [holder, waits] = ["holder", "waits"].map(|owner| lock("k", owner));
    hold(&*contender.channel, &holder).await;
    contender.queue(&waits).await;
    assert_eq!(contender.node().free(&holder).await.unwrap(), freed(true));
    assert_eq!(store.get("k"), None);
    hold(&*contender.channel, &holder).await;
    assert_eq!(contender.node().free_in_order(&holder).await.unwrap(), freed(true));
    // The waiter is still queued.
    hold(&*contender.channel, &holder).await;
    assert_eq!(contender.channel.release(&holder, CLAIM).await.unwrap(), granted_to(&waits));
    contender.hears(Heard::granted(&waits)).await;
    assert_eq!(contender.heard(), 1);
}

async fn a_round_has_its_contenders_place(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [holder, first, again, other] =
        ["holder", "a~1", "a~2", "b~1"].map(|owner| lock("k", owner));
    hold(&*contender.channel, &holder).await;
    assert_eq!(contender.queue(&first).await, 0);
    assert_eq!(contender.queue(&other).await, 1);
    assert_eq!(contender.queue(&again).await, 0);
    assert_eq!(contender.node().free(&holder).await.unwrap(), freed(true));
    assert_eq!(contender.contend(&again).await, Contended::Granted);
    assert_eq!(store.get("k").as_deref(), Some("a~2"));
    assert_eq!(contender.queue(&other).await, 0);
    // The release of an earlier round does not affect a later round.
    assert_eq!(contender.channel.release(&first, CLAIM).await.unwrap(), Released::Taken);
    contender.channel.release(&other, CLAIM).await.unwrap();
    assert_eq!(contender.node().free(&again).await.unwrap(), freed(false));
    assert!(store.is_empty());
}

/// A quorum does not drop the acquire of a cancelled call. The first acquire here is sent, and the other two
/// may wait for their batch when one of them is released.
async fn no_acquire_follows_its_own_release(store: &dyn TestStore) {
    let node = store.channel().await.into_node().unwrap();
    for fenced in [false, true] {
        let locks = [0, 1, 2].map(|number| lock(&format!("{{k}}:{fenced}:{number}"), "ours"));
        // A cluster batches only on a connection that is open. And a script that the key's server has not cached
        // is sent again, which no release can prevent.
        node.issue_token(&locks[1], Some(LEASE)).await.unwrap();
        node.free(&locks[1]).await.unwrap();
        let acquire = async |lock| {
            if fenced {
                node.issue_token(lock, Some(LEASE)).await.is_ok()
            } else {
                node.acquire(lock, LEASE).await.is_ok()
            }
        };
        let release = async { node.free_in_order(&locks[1]).await };

        let (served, freed) = join(join_all(locks.iter().map(acquire)), release).await;

        freed.unwrap();
        assert!(served[0] && served[2], "fenced: {fenced}");
        let is_held = locks.each_ref().map(|lock| store.get(&lock.key).is_some());
        assert_eq!(is_held, [true, false, true], "fenced: {fenced}");
    }
}

async fn the_first_two_contenders_are_notified_of_a_free_lock(store: &dyn TestStore) {
    let [first, second] = [store.contender().await, store.contender().await];
    let [holder, a, b, c] = ["holder", "a", "b", "c"].map(|owner| lock("k", owner));
    assert!(!first.node().wake(&a.key, CLAIM).await.unwrap());
    hold(&*first.channel, &holder).await;
    first.queue(&a).await;
    second.queue(&b).await;
    second.queue(&c).await;
    first.node().free(&holder).await.unwrap();
    assert!(first.node().wake(&a.key, CLAIM).await.unwrap());
    let now = Heard::NextInLine { key: "k".into(), owner: "a".into(), claim: Duration::ZERO };
    first.hears(now).await;
    second.hears(Heard::next(&b)).await;
    assert_eq!((first.heard(), second.heard()), (1, 1));
    assert_eq!(store.get("k"), None);
}

async fn an_unreachable_contender_is_not_notified_of_a_free_lock(store: &dyn TestStore) {
    let [away, here] = [store.contender().await, store.contender().await];
    let [holder, a, b] = ["holder", "a", "b"].map(|owner| lock("k", owner));
    hold(&*here.channel, &holder).await;
    away.queue(&a).await;
    here.queue(&b).await;
    away.go_out_of_reach();
    store.wait_for_listeners(1).await;
    assert!(here.node().wake(&b.key, CLAIM).await.unwrap());
    let now = Heard::NextInLine { key: "k".into(), owner: "b".into(), claim: Duration::ZERO };
    here.hears(now).await;
}

async fn a_counter_is_raised_by_the_owner_only_and_never_lowered(store: &dyn TestStore) {
    let channel = store.channel().await.into_node().unwrap();
    let [ours, theirs] = ["ours", "theirs"].map(|owner| lock("k", owner));
    assert_eq!(channel.raise(&ours, 7).await.unwrap(), Issued::Gone);
    let Issued::Token(issued) = channel.issue_token(&ours, Some(LEASE)).await.unwrap() else {
        panic!("no token");
    };
    let far = issued + 1_000_000_000_000;
    let raise = async |lock, token| channel.raise(lock, token).await.unwrap();
    assert_eq!(raise(&theirs, far).await, Issued::HeldBy("ours".into()));
    assert_eq!(raise(&ours, far).await, Issued::Token(far));
    assert_eq!(raise(&ours, issued).await, Issued::Token(issued));
    let next = channel.issue_token(&ours, None).await.unwrap();
    assert_eq!(next, Issued::Token(far + 1));
}

/// The result of a successful `free`.
fn freed(is_awaited: bool) -> Freed {
    Freed { released: Released::Freed, is_awaited }
}
