//! One owner and one key: acquire, renew, release and inspect.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::backend::{Expiry, Renewal, Renewed};

on_every_store! {
    a_batch_of_renewals_has_an_answer_for_each,
    a_dropped_request_takes_effect_before_the_next_or_never,
    a_held_lock_names_its_owner,
    a_lock_is_free_after_its_lease: Leases,
    a_renewal_never_makes_a_lease_shorter: Leases,
    a_renewal_never_revives_a_lock: Leases,
    a_renewal_sets_the_lease: Leases,
    a_renewal_shortens_a_lease_if_it_says_so: Leases,
    a_renewal_that_shortens_to_an_instant_reports_no_loss: Leases,
    a_request_does_nothing_before_it_is_polled,
    an_inspection_returns_the_owner_and_the_remaining_lease,
    any_key_works,
    every_way_a_release_can_go,
}

async fn a_held_lock_names_its_owner(store: &dyn TestStore) {
    let channel = store.channel().await;
    let (ours, theirs) = (lock("k", "ours"), lock("k", "theirs"));
    hold(&*channel, &ours).await;
    for asking in [&ours, &theirs] {
        let answer = channel.acquire(asking, LEASE).await.unwrap();
        assert_eq!(answer, Acquired::HeldBy("ours".into()));
    }
    assert_eq!(store.get("k").as_deref(), Some("ours"));
}

async fn a_lock_is_free_after_its_lease(store: &dyn TestStore) {
    let channel = store.channel().await;
    channel.acquire(&lock("k", "first"), store.short()).await.unwrap();
    sleep(2 * store.short()).await;
    hold(&*channel, &lock("k", "second")).await;
}

async fn a_renewal_sets_the_lease(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    channel.acquire(&ours, LEASE / 3).await.unwrap();
    let renewal = Renewal::new(ours, LEASE);
    assert_eq!(channel.renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
    let remaining = channel.inspect(&"k".into()).await.unwrap().unwrap().remaining;
    assert!(remaining > LEASE / 2, "{remaining:?}");
    assert!(remaining <= LEASE, "{remaining:?}");
}

/// Renewals may arrive late or out of order, and must not undo a confirmed lease.
async fn a_renewal_never_makes_a_lease_shorter(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    let renewal = Renewal::new(ours, SHORT);
    assert_eq!(channel.renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
    let holder = channel.inspect(&"k".into()).await.unwrap().unwrap();
    assert!(holder.remaining > LEASE / 2, "{holder:?}");
}

/// The owner has been told that the lock is lost, and a waiter may be about to take it.
async fn a_renewal_never_revives_a_lock(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    channel.acquire(&ours, store.short()).await.unwrap();
    sleep(2 * store.short()).await;
    assert_eq!(channel.renew(&[Renewal::new(ours, LEASE)]).await.unwrap(), [Renewed::Gone]);
    assert_eq!(channel.inspect(&"k".into()).await.unwrap(), None);
}

async fn a_renewal_shortens_a_lease_if_it_says_so(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    let renewal = Renewal { lock: ours, lease: LEASE / 3, shortens: true };
    assert_eq!(channel.renew(&[renewal]).await.unwrap(), [Renewed::Renewed]);
    let holder = channel.inspect(&"k".into()).await.unwrap().unwrap();
    assert!(holder.remaining <= LEASE / 3, "{holder:?}");
}

/// This is the release of work that ends just before its `min_hold`.
async fn a_renewal_that_shortens_to_an_instant_reports_no_loss(store: &dyn TestStore) {
    let channel = store.channel().await;
    hold(&*channel, &lock("k", "ours")).await;
    for (lock, expected) in [
        (lock("free", "ours"), Renewed::Gone),
        (lock("k", "theirs"), Renewed::Taken),
        (lock("k", "ours"), Renewed::Renewed),
    ] {
        let renewal = Renewal { lock, lease: Duration::from_micros(1), shortens: true };
        assert_eq!(channel.renew(&[renewal]).await.unwrap(), [expected]);
    }
}

async fn a_batch_of_renewals_has_an_answer_for_each(store: &dyn TestStore) {
    let channel = store.channel().await;
    for key in ["first", "last"] {
        hold(&*channel, &lock(key, "ours")).await;
    }
    hold(&*channel, &lock("taken", "theirs")).await;
    let batch =
        ["first", "gone", "taken", "last"].map(|key| Renewal::new(lock(key, "ours"), LEASE));
    assert_eq!(
        channel.renew(&batch).await.unwrap(),
        [Renewed::Renewed, Renewed::Gone, Renewed::Taken, Renewed::Renewed]
    );
    assert_eq!(channel.renew(&[]).await.unwrap(), []);
}

async fn every_way_a_release_can_go(store: &dyn TestStore) {
    let channel = store.channel().await;
    let ours = lock("k", "ours");
    hold(&*channel, &ours).await;
    let release = async |lock: &Lock| channel.release(lock, CLAIM).await.unwrap();
    assert_eq!(release(&lock("k", "theirs")).await, Released::Taken);
    assert_eq!(release(&ours).await, Released::Freed);
    assert_eq!(release(&ours).await, Released::Gone);
}

async fn an_inspection_returns_the_owner_and_the_remaining_lease(store: &dyn TestStore) {
    let channel = store.channel().await;
    let key: Arc<str> = "k".into();
    assert_eq!(channel.inspect(&key).await.unwrap(), None);
    hold(&*channel, &lock("k", "ours")).await;
    let holder = channel.inspect(&key).await.unwrap().unwrap();
    assert_eq!(&*holder.owner, "ours");
    // A lock that lasts as long as its process has no expiry.
    let ends = store.backend().capabilities().expiry != Expiry::WithProcess;
    assert_eq!(holder.remaining <= LEASE, ends, "{holder:?}");
}

async fn any_key_works(store: &dyn TestStore) {
    let (holder, other) = (store.channel().await, store.channel().await);
    let keys = ["{a}b", "a}b", "a{b", "}{", "{}x", "{a", "a", "A", "stock:<7>", "é\n🔒", " ", "\0"];
    let paths = ["..", "/", "../../a", "/etc/passwd", "a/b", "%2e%2e"];
    let keys = keys.into_iter().chain(paths).filter(|key| !store.refuses_key(key));
    for key in keys.clone() {
        hold(&*holder, &lock(key, "first")).await;
    }
    for key in keys {
        let (first, second) = (lock(key, "first"), lock(key, "second"));
        let refused = other.acquire(&second, LEASE).await.unwrap();
        assert_eq!(refused, Acquired::HeldBy("first".into()), "{key:?}");
        assert_eq!(holder.release(&first, CLAIM).await.unwrap(), Released::Freed, "{key:?}");
        hold(&*other, &second).await;
        assert_eq!(other.release(&second, CLAIM).await.unwrap(), Released::Freed, "{key:?}");
    }
    assert!(store.is_empty());
}

async fn a_request_does_nothing_before_it_is_polled(store: &dyn TestStore) {
    let channel = store.channel().await;
    let acquiring = channel.acquire(&lock("k", "early"), LEASE);
    hold(&*channel, &lock("k", "first")).await;
    assert_eq!(acquiring.await.unwrap(), Acquired::HeldBy("first".into()));
}

async fn a_dropped_request_takes_effect_before_the_next_or_never(store: &dyn TestStore) {
    let contender = store.contender().await;
    let channel = &contender.channel;
    hold(&**channel, &lock("held", "holder")).await;
    for round in 0..200 {
        let owner = format!("owner {round}");
        let (free, held) = (lock("free", &owner), lock("held", &owner));
        drop(channel.acquire(&free, LEASE).now_or_never());
        drop(channel.contend(&held, LEASE, KEEP).now_or_never());
        if round % 2 == 0 {
            tokio::task::yield_now().await;
        }
        channel.release(&free, CLAIM).await.unwrap();
        assert_eq!(channel.release(&held, CLAIM).await.unwrap(), Released::Taken);
        assert_eq!(store.get("free"), None);
    }
    assert_eq!(channel.release(&lock("held", "holder"), CLAIM).await.unwrap(), Released::Freed);
    assert!(store.is_empty());
}
