//! Keys to which other programs write.

use super::groups::among;
use super::*;
use crate::backend::{Renewal, Renewed};

on_every_store! {
    a_foreign_text_with_a_ttl_is_a_holder: ForeignValues,
    a_foreign_text_without_ttl_is_no_lock: ForeignValues,
    a_value_of_another_type_is_no_lock: ForeignValues,
    a_foreign_value_is_reported_to_read_locks_and_semaphores: ForeignValues Groups,
    what_is_no_lock_is_neither_renewed_nor_released: ForeignValues,
}

async fn a_foreign_text_with_a_ttl_is_a_holder(store: &dyn TestStore) {
    let contender = store.contender().await;
    store.put("k", "theirs", Some(LEASE));
    let ours = lock("k", "ours");
    let answer = contender.channel.acquire(&ours, LEASE).await.unwrap();
    assert_eq!(answer, Acquired::HeldBy("theirs".into()));
    let Contended::Queued { holder, remaining, ahead } = contender.contend(&ours).await else {
        panic!("not queued");
    };
    assert_eq!((&*holder, ahead), ("theirs", 0));
    assert!(remaining <= LEASE && remaining > LEASE / 2);
}

async fn a_foreign_text_without_ttl_is_no_lock(store: &dyn TestStore) {
    let contender = store.contender().await;
    store.put("k", "theirs", None);
    let outcome = contender.try_contend(&lock("k", "ours"), KEEP).await;
    assert_eq!(kind_of(outcome), StoreErrorKind::Foreign);
    assert_eq!(store.get("k").as_deref(), Some("theirs"));
}

async fn a_value_of_another_type_is_no_lock(store: &dyn TestStore) {
    let contender = store.contender().await;
    store.put_other_type("k");
    let ours = lock("k", "ours");
    let acquired = contender.channel.acquire(&ours, LEASE).await;
    assert_eq!(kind_of(acquired), StoreErrorKind::Foreign);
    assert_eq!(kind_of(contender.try_contend(&ours, KEEP).await), StoreErrorKind::Foreign);
    assert_eq!(kind_of(contender.channel.inspect(&ours.key).await), StoreErrorKind::Foreign);
    assert!(contender.channel.is_open());
}

async fn what_is_no_lock_is_neither_renewed_nor_released(store: &dyn TestStore) {
    let channel = store.channel().await;
    let (text, list) = (lock("text", "ours"), lock("list", "ours"));
    store.put("text", "theirs", None);
    store.put_other_type("list");
    let (ours, renewal) = (lock("k", "ours"), |lock: &Lock| Renewal::new(lock.clone(), LEASE));
    hold(&*channel, &ours).await;
    let renewed = channel.renew(&[renewal(&list), renewal(&ours)]).await.unwrap();
    assert_eq!(renewed, [Renewed::Foreign, Renewed::Renewed]);
    for lock in [&text, &list] {
        assert_eq!(channel.release(lock, CLAIM).await.unwrap(), Released::Foreign);
    }
    assert_eq!(kind_of(channel.inspect(&text.key).await), StoreErrorKind::Foreign);
    assert_eq!(kind_of(channel.issue_token(&list, Some(LEASE)).await), StoreErrorKind::Foreign);
}

async fn a_foreign_value_is_reported_to_read_locks_and_semaphores(store: &dyn TestStore) {
    let contender = store.contender().await;
    let channel = contender.channel();
    for ours in [among(1, 0), among(2, 2)] {
        store.put("k", "theirs", Some(LEASE));
        assert_eq!(channel.acquire(&ours, LEASE).await.unwrap(), Acquired::HeldBy("theirs".into()));

        store.put("k", "theirs", None);
        assert_eq!(kind_of(contender.try_contend(&ours, KEEP).await), StoreErrorKind::Foreign);
        assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Foreign);
        assert_eq!(store.get("k").as_deref(), Some("theirs"));

        store.put_other_type("k");
        assert_eq!(kind_of(channel.acquire(&ours, LEASE).await), StoreErrorKind::Foreign);
        assert_eq!(kind_of(contender.try_contend(&ours, KEEP).await), StoreErrorKind::Foreign);
        let renewed = channel.renew(&[Renewal::new(ours.clone(), LEASE)]).await;
        assert_eq!(renewed.unwrap(), [Renewed::Foreign]);
        assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Foreign);
    }
}
