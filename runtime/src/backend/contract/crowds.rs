//! Groups as they begin, grow large and end: lone holders, requests of one moment, and what the next
//! waiter is told.

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::groups::{among, is_in};
use super::*;
use crate::backend::{Renewal, Renewed};

on_every_store! {
    a_limit_ends_with_its_last_holder_in_a_large_group: Groups,
    a_limit_holds_while_one_of_a_large_group_has_it: Groups,
    a_lone_holder_keeps_its_lease_when_a_second_one_comes: Groups Admin,
    a_newcomer_lets_in_those_who_wait_ahead_of_it: Groups Queue,
    a_reader_joins_one_who_has_not_confirmed_its_grant: Groups Queue,
    a_waiter_learns_when_an_unconfirmed_place_ends: Groups Queue,
    a_writer_learns_when_the_last_place_ends: Groups Queue,
    many_expired_places_keep_nobody_out: Groups Leases,
    requests_of_one_moment_keep_to_the_limits: Groups,
    waiters_join_a_lone_holder_when_the_waiter_ahead_gives_up: Groups Queue,
}

/// How many of `locks` are granted, if all are asked for at the same moment.
async fn enter_all(channel: &dyn Channel, locks: &[Lock], lease: Duration) -> usize {
    let answers = join_all(locks.iter().map(|lock| channel.acquire(lock, lease))).await;
    answers.into_iter().filter(|answer| *answer.as_ref().unwrap() == Acquired::Granted).count()
}

fn crowd(numbers: std::ops::Range<u32>, limit: u32) -> Vec<Lock> {
    numbers.map(|number| among(number, limit)).collect()
}

/// Waits until the owner of `lock` is told to look at the lock within `time`.
async fn is_told_to_look_within(contender: &Contender, lock: &Lock, time: Duration) {
    let is_it = |event: &Heard| matches!(event, Heard::NextInLine { owner, claim, .. } if *owner == *lock.owner && *claim <= time);
    eventually("the waiter is told", || contender.events().iter().any(is_it)).await;
}

async fn a_reader_joins_one_who_has_not_confirmed_its_grant(store: &dyn TestStore) {
    let contender = store.contender().await;
    let (writer, granted, reader) = (lock("k", "writer"), among(1, 0), among(2, 0));
    hold(contender.channel(), &writer).await;
    contender.queue(&granted).await;
    assert_eq!(contender.channel().release(&writer, CLAIM).await.unwrap(), granted_to(&granted));

    assert!(is_in(contender.channel(), &reader).await);
    let confirmed = contender.channel().renew(&[Renewal::new(granted, LEASE)]).await;
    assert_eq!(confirmed.unwrap(), [Renewed::Renewed]);
}

async fn a_lone_holder_keeps_its_lease_when_a_second_one_comes(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [lone, second] = [1, 2].map(|number| among(number, 2));
    let holders = async || contender.admin().look(&lone.key, 10).await.unwrap().holders;
    let began = Instant::now();
    hold(contender.channel(), &lone).await;
    assert_eq!(holders().await[0].owner, lone.owner);

    assert_eq!(enter_all(contender.channel(), std::slice::from_ref(&second), LEASE / 3).await, 1);
    let holders = holders().await;
    let owners: Vec<_> = holders.iter().map(|holder| &holder.owner).collect();
    assert_eq!(owners, [&lone.owner, &second.owner]);
    let rounding = Duration::from_millis(3);
    assert!(holders[0].remaining + began.elapsed() + rounding >= LEASE, "{holders:?}");
    assert!(!is_in(contender.channel(), &among(3, 0)).await);
}

async fn waiters_join_a_lone_holder_when_the_waiter_ahead_gives_up(store: &dyn TestStore) {
    let contender = store.contender().await;
    let (lone, writer, reader) = (among(1, 0), lock("k", "writer"), among(2, 0));
    hold(contender.channel(), &lone).await;
    contender.queue(&writer).await;
    contender.queue(&reader).await;
    assert_eq!(contender.channel().release(&writer, CLAIM).await.unwrap(), Released::Taken);
    contender.hears(Heard::granted(&reader)).await;
}

async fn a_newcomer_lets_in_those_who_wait_ahead_of_it(store: &dyn TestStore) {
    let contender = store.contender().await;
    let writer = lock("k", "writer");
    let [first, second, newcomer] = [1, 2, 3].map(|number| among(number, 2));
    hold(contender.channel(), &writer).await;
    contender.queue(&first).await;
    contender.queue(&second).await;
    assert_eq!(contender.channel().release(&writer, CLAIM).await.unwrap(), granted_to(&first));

    assert!(!is_in(contender.channel(), &newcomer).await);
    contender.hears(Heard::granted(&second)).await;
}

/// The other place is resting, or belongs to a dead process: nobody will release it.
async fn a_writer_learns_when_the_last_place_ends(store: &dyn TestStore) {
    let contender = store.contender().await;
    let (left_behind, working, writer) = (among(1, 0), among(2, 0), lock("k", "writer"));
    contender.channel().acquire(&left_behind, LEASE / 3).await.unwrap();
    hold(contender.channel(), &working).await;
    contender.queue(&writer).await;
    contender.channel().release(&working, CLAIM).await.unwrap();
    is_told_to_look_within(&contender, &writer, LEASE / 3).await;
}

async fn a_waiter_learns_when_an_unconfirmed_place_ends(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [first, second, frozen, next] = [1, 2, 3, 4].map(|number| among(number, 2));
    assert!(is_in(contender.channel(), &first).await && is_in(contender.channel(), &second).await);
    contender.queue(&frozen).await;
    contender.queue(&next).await;
    contender.channel().release(&first, CLAIM).await.unwrap();
    is_told_to_look_within(&contender, &next, CLAIM).await;
}

async fn requests_of_one_moment_keep_to_the_limits(store: &dyn TestStore) {
    let contender = store.contender().await;
    let channel = contender.channel();
    let on = |key: &str, number, limit| lock(key, &among(number, limit).owner);
    let locks: Vec<_> = (1..=40)
        .flat_map(|number| {
            let free = on(&format!("free:{number}"), number, 2);
            [on("three", number, 3), on("any", number, 0), on("written", number, 0), free]
        })
        .collect();
    let (writer, next_writer) = (lock("written", "writer"), lock("any", "writer"));
    hold(channel, &writer).await;
    assert_eq!(enter_all(channel, &locks, LEASE).await, 3 + 40 + 40);

    let mut inside = Vec::new();
    for part in locks.chunks(50) {
        let renewals: Vec<_> = part.iter().map(|lock| Renewal::new(lock.clone(), LEASE)).collect();
        inside.extend(channel.renew(&renewals).await.unwrap().iter().map(|it| it.is_renewed()));
    }
    assert_eq!(inside.iter().filter(|is_in| **is_in).count(), 3 + 40 + 40);

    contender.queue(&next_writer).await;
    let answers = join_all(locks.iter().map(|lock| channel.release(lock, CLAIM))).await;
    let answers: Vec<_> = answers.into_iter().map(Result::unwrap).collect();
    for ((lock, was_in), answer) in locks.iter().zip(inside).zip(&answers) {
        let has_left = matches!(answer, Released::Freed | Released::Granted { .. });
        assert_eq!(has_left, was_in, "{lock:?}: {answer:?}");
    }
    let grants = answers.iter().filter(|answer| **answer == granted_to(&next_writer)).count();
    assert_eq!(grants, usize::from(channel.delivers_events()));
    if grants == 0 {
        assert_eq!(contender.contend(&next_writer).await, Contended::Granted);
    }
    for lock in [&writer, &next_writer] {
        assert_eq!(channel.release(lock, CLAIM).await.unwrap(), Released::Freed);
    }
    assert!(store.is_empty());
}

async fn a_limit_ends_with_its_last_holder_in_a_large_group(store: &dyn TestStore) {
    let channel = store.channel().await;
    let strict = among(1, 150);
    hold(&*channel, &strict).await;
    assert_eq!(enter_all(&*channel, &crowd(100..260, 180), LEASE).await, 149);
    channel.release(&strict, CLAIM).await.unwrap();
    assert_eq!(enter_all(&*channel, &crowd(300..400, 0), LEASE).await, 180 - 149);
}

/// The remaining holder with the low limit is the one whose lease ends first, far from the latest.
async fn a_limit_holds_while_one_of_a_large_group_has_it(store: &dyn TestStore) {
    let channel = store.channel().await;
    let [stays, leaves] = [1, 2].map(|number| among(number, 150));
    channel.acquire(&stays, LEASE / 2).await.unwrap();
    hold(&*channel, &leaves).await;
    assert_eq!(enter_all(&*channel, &crowd(100..220, 0), LEASE).await, 120);
    channel.release(&leaves, CLAIM).await.unwrap();
    assert_eq!(enter_all(&*channel, &crowd(300..400, 0), LEASE).await, 150 - 121);
}

async fn many_expired_places_keep_nobody_out(store: &dyn TestStore) {
    let channel = store.channel().await;
    let (live, dead) = (among(1, 200), crowd(100..299, 200));
    hold(&*channel, &live).await;
    assert_eq!(enter_all(&*channel, &dead, SHORT).await, 199);
    sleep(2 * SHORT).await;

    let late = Renewal::new(dead[198].clone(), LEASE);
    assert_eq!(channel.renew(&[late]).await.unwrap(), [Renewed::Taken]);
    assert!(is_in(&*channel, &among(2, 2)).await);
    assert_eq!(enter_all(&*channel, &crowd(300..310, 0), LEASE).await, 0);
}
