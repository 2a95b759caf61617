//! Several owners that hold one lock together.

use tokio::time::sleep;

use super::*;
use crate::backend::{Renewal, Renewed};

on_every_store! {
    a_holder_that_is_let_in_confirms_it: Groups Queue,
    a_place_becomes_free_when_its_time_is_over: Groups Leases,
    a_place_is_renewed_as_a_lock_is: Groups,
    a_release_by_the_last_one_serves_the_queue: Groups Queue,
    an_inspection_names_the_one_who_stays_longest: Groups,
    limits_that_differ_are_all_kept: Groups,
    nobody_comes_in_beside_one_who_is_alone: Groups,
    nothing_of_a_group_stays_behind: Groups,
    one_who_waits_to_be_alone_is_not_overtaken: Groups Queue,
    the_same_owner_is_in_once: Groups,
    waiters_join_the_group_when_the_waiter_ahead_gives_up: Groups Queue,
    waiters_join_the_group_when_the_waiter_ahead_is_dropped: Groups Queue,
    who_gets_the_whole_lock_lets_the_others_in: Groups Queue,
}

/// A lock whose owner allows at most `limit` holders, or any number if `limit` is zero.
pub(super) fn among(number: u32, limit: u32) -> Lock {
    lock("k", &format!("host:{number}/{number:032x}+{limit}"))
}

pub(super) async fn is_in(channel: &dyn Channel, lock: &Lock) -> bool {
    channel.acquire(lock, LEASE).await.unwrap() == Acquired::Granted
}

async fn nobody_comes_in_beside_one_who_is_alone(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [first, second] = [1, 2].map(|number| among(number, 0));
    hold(&*channel, &lock("k", "alone")).await;
    assert!(!is_in(&*channel, &first).await);
    channel.release(&lock("k", "alone"), CLAIM).await.unwrap();

    assert!(is_in(&*channel, &first).await && is_in(&*channel, &second).await);
    let refused = channel.acquire(&lock("k", "alone"), LEASE).await.unwrap();
    assert!(matches!(refused, Acquired::HeldBy(_)), "{refused:?}");
    assert_eq!(channel.release(&first, CLAIM).await.unwrap(), Released::Freed);
    assert!(!is_in(&*channel, &lock("k", "alone")).await);
    assert_eq!(channel.release(&second, CLAIM).await.unwrap(), Released::Freed);
    hold(&*channel, &lock("k", "alone")).await;
}

/// Limits differ during a deployment that changes them.
async fn limits_that_differ_are_all_kept(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [first, second, third, fourth] = [(1, 3), (2, 3), (3, 3), (4, 3)].map(|(n, m)| among(n, m));
    let (two, any) = (among(5, 2), among(6, 0));
    assert!(is_in(&*channel, &first).await && is_in(&*channel, &two).await);
    assert!(!is_in(&*channel, &second).await && !is_in(&*channel, &any).await);
    channel.release(&two, CLAIM).await.unwrap();

    assert!(is_in(&*channel, &second).await && is_in(&*channel, &third).await);
    assert!(!is_in(&*channel, &fourth).await && !is_in(&*channel, &two).await);
    channel.release(&first, CLAIM).await.unwrap();
    assert!(!is_in(&*channel, &two).await && is_in(&*channel, &any).await);
}

async fn the_same_owner_is_in_once(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [ours, other, third] = [1, 2, 3].map(|number| among(number, 2));
    assert!(is_in(contender.channel(), &ours).await);
    let again = contender.channel().acquire(&ours, LEASE).await.unwrap();
    assert_eq!(again, Acquired::HeldBy(Arc::clone(&ours.owner)));
    assert_eq!(contender.contend(&ours).await, Contended::Mine);
    assert!(is_in(contender.channel(), &other).await);
    assert!(!is_in(contender.channel(), &third).await);
    for (lock, released) in [(&ours, Released::Freed), (&ours, Released::Taken)] {
        assert_eq!(contender.channel().release(lock, CLAIM).await.unwrap(), released);
    }
}

async fn a_place_is_renewed_as_a_lock_is(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [ours, other, stranger] = [1, 2, 3].map(|number| among(number, 0));
    let alone = lock("alone", "ours");
    let renew = async |renewals: &[Renewal]| channel.renew(renewals).await.unwrap();
    assert_eq!(renew(&[Renewal::new(ours.clone(), LEASE)]).await, [Renewed::Gone]);
    hold(&*channel, &alone).await;
    assert!(is_in(&*channel, &ours).await && is_in(&*channel, &other).await);

    let batch = [&ours, &alone, &stranger].map(|lock| Renewal::new(lock.clone(), LEASE));
    assert_eq!(renew(&batch).await, [Renewed::Renewed, Renewed::Renewed, Renewed::Taken]);
    assert_eq!(renew(&[Renewal::new(ours.clone(), SHORT)]).await, [Renewed::Renewed]);
    for lock in [&ours, &other] {
        let shorter = Renewal { lock: lock.clone(), lease: LEASE / 3, shortens: true };
        assert_eq!(renew(&[shorter]).await, [Renewed::Renewed]);
    }
    let holder = channel.inspect(&ours.key).await.unwrap().unwrap();
    assert!(holder.remaining <= LEASE / 3, "{holder:?}");
}

async fn an_inspection_names_the_one_who_stays_longest(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [short, long] = [1, 2].map(|number| among(number, 0));
    channel.acquire(&long, LEASE).await.unwrap();
    channel.acquire(&short, LEASE / 2).await.unwrap();
    let holder = channel.inspect(&long.key).await.unwrap().unwrap();
    assert_eq!(holder.owner, long.owner);
    assert!(holder.remaining > LEASE / 2, "{holder:?}");
}

async fn a_place_becomes_free_when_its_time_is_over(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [dead, live, next] = [1, 2, 3].map(|number| among(number, 2));
    channel.acquire(&dead, SHORT).await.unwrap();
    assert!(is_in(&*channel, &live).await);
    sleep(2 * SHORT).await;
    assert!(is_in(&*channel, &next).await);
    let late = Renewal::new(dead.clone(), LEASE);
    assert_eq!(channel.renew(&[late]).await.unwrap(), [Renewed::Taken]);
    assert_eq!(channel.release(&dead, CLAIM).await.unwrap(), Released::Taken);
}

async fn a_holder_that_is_let_in_confirms_it(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [first, second, third] = [1, 2, 3].map(|number| among(number, 2));
    assert!(is_in(contender.channel(), &first).await && is_in(contender.channel(), &second).await);
    assert_eq!(contender.queue(&third).await, 0);
    assert_eq!(contender.channel().release(&first, CLAIM).await.unwrap(), Released::Freed);
    contender.hears(Heard::granted(&third)).await;
    let renewal = Renewal::new(third, LEASE);
    assert_eq!(contender.channel().renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
}

async fn one_who_waits_to_be_alone_is_not_overtaken(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [inside, late] = [1, 2].map(|number| among(number, 0));
    let alone = lock("k", "alone");
    assert!(is_in(contender.channel(), &inside).await);
    contender.queue(&alone).await;
    assert!(!is_in(contender.channel(), &late).await);
    assert_eq!(contender.queue(&late).await, 1);
    assert_eq!(contender.channel().release(&inside, CLAIM).await.unwrap(), granted_to(&alone));
    contender.hears(Heard::granted(&alone)).await;
    assert_eq!(contender.channel().release(&alone, CLAIM).await.unwrap(), granted_to(&late));
}

async fn waiters_join_the_group_when_the_waiter_ahead_gives_up(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [inside, second, third] = [1, 2, 3].map(|number| among(number, 0));
    let alone = lock("k", "alone");
    assert!(is_in(contender.channel(), &inside).await);
    contender.queue(&alone).await;
    contender.queue(&second).await;
    contender.queue(&third).await;
    assert_eq!(contender.channel().release(&alone, CLAIM).await.unwrap(), Released::Taken);
    for lock in [&second, &third] {
        contender.hears(Heard::granted(lock)).await;
        assert_eq!(contender.contend(lock).await, Contended::Mine);
    }
}

async fn waiters_join_the_group_when_the_waiter_ahead_is_dropped(store: &dyn TestStore) {
    let contender = store.contender().await;
    let (writer, reader) = (lock("k", "writer"), among(2, 0));
    hold(contender.channel(), &among(1, 0)).await;
    contender.queue(&writer).await;
    contender.queue(&reader).await;
    contender.channel().release_in_order(&writer, CLAIM).await.unwrap();
    contender.hears(Heard::granted(&reader)).await;
}

async fn who_gets_the_whole_lock_lets_the_others_in(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [first, second, third] =
        [(1, 2), (2, 2), (3, 2)].map(|(number, limit)| among(number, limit));
    let alone = lock("k", "alone");
    hold(contender.channel(), &alone).await;
    for lock in [&first, &second, &third] {
        contender.queue(lock).await;
    }
    assert_eq!(contender.channel().release(&alone, CLAIM).await.unwrap(), granted_to(&first));
    let renewal = Renewal::new(first.clone(), LEASE);
    assert_eq!(contender.channel().renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
    contender.hears(Heard::granted(&second)).await;
    assert_eq!(contender.queue(&third).await, 0);
}

async fn a_release_by_the_last_one_serves_the_queue(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [first, second] = [1, 2].map(|number| among(number, 0));
    let alone = lock("k", "alone");
    assert!(is_in(contender.channel(), &first).await && is_in(contender.channel(), &second).await);
    contender.queue(&alone).await;
    assert_eq!(contender.channel().release(&first, CLAIM).await.unwrap(), Released::Freed);
    assert_eq!(contender.channel().release(&second, CLAIM).await.unwrap(), granted_to(&alone));
    assert_eq!(contender.contend(&alone).await, Contended::Mine);
}

async fn nothing_of_a_group_stays_behind(store: &dyn TestStore) {
    let contender = store.contender().await;
    let members: Vec<_> = (0..150).map(|number| among(number, 100)).collect();
    for lock in &members[..100] {
        assert!(is_in(contender.channel(), lock).await);
    }
    for (ahead, lock) in members[100..].iter().enumerate() {
        assert_eq!(contender.queue(lock).await, ahead);
    }
    let (first, let_in) = members.split_at(100);
    for lock in first {
        assert_eq!(contender.channel().release(lock, CLAIM).await.unwrap(), Released::Freed);
    }
    for lock in let_in {
        // Accept any result: on a busy machine the unconfirmed grant may have expired.
        contender.channel().release(lock, CLAIM).await.unwrap();
    }
    assert!(store.is_empty());
}
