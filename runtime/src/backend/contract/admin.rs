//! Admin requests: listing and inspecting locks, and replacing their owners.

use futures_util::future::join_all;
use tokio::time::sleep;

use super::*;
use crate::backend::{AdminChannel, Holder, Renewal, Renewed, Replaced};

on_every_store! {
    a_client_hears_that_an_owner_was_replaced: Admin Messages,
    a_list_has_the_locks_under_a_prefix_and_nothing_else: Admin Listing ForeignValues,
    a_list_takes_any_prefix_literally: Admin Listing,
    a_long_list_has_every_lock: Admin Listing,
    a_look_leaves_out_a_holder_whose_time_is_over: Admin Groups Leases,
    a_look_names_the_holder_and_who_waits_in_order: Admin Queue,
    a_look_shows_no_foreign_value: Admin ForeignValues,
    a_replaced_owner_has_lost_the_lock: Admin,
    a_replacement_has_a_lease_of_its_own: Admin Leases,
    replacing_without_naming_an_owner_removes_all_readers: Admin Groups,
    a_read_lock_lists_all_its_holders: Admin Groups Listing,
    a_store_says_that_operators_can_look_at_its_locks: Admin,
    a_store_says_why_nobody_can_look_at_its_locks: !Admin,
    an_owner_is_replaced_once: Admin,
    anyone_is_replaced_where_nobody_is_named: Admin,
    one_of_those_who_share_a_lock_is_replaced: Admin Groups,
    those_who_wait_are_served_after_a_replacement: Admin Queue,
    what_is_no_lock_is_not_replaced: Admin ForeignValues,
}

/// An owner string in a real client's format, since listings skip other values.
fn owner(number: usize) -> String {
    format!("host:1/{number:032x}")
}

async fn admin(store: &dyn TestStore) -> Arc<dyn AdminChannel> {
    store.channel().await.into_admin().unwrap()
}

/// Acquires a shared lock for three owners, with increasing leases.
async fn share(admin: &dyn AdminChannel, key: &str) -> [Lock; 3] {
    let shared = [1, 2, 3].map(|number| lock(key, &format!("{}+0", owner(number))));
    for (lock, lease) in shared.iter().zip([LEASE / 2, LEASE, 2 * LEASE]) {
        assert_eq!(admin.acquire(lock, lease).await.unwrap(), Acquired::Granted);
    }
    shared
}

async fn holders(admin: &dyn AdminChannel, key: &str) -> Vec<Arc<str>> {
    let seen = admin.look(&key.into(), 9).await.unwrap();
    seen.holders.into_iter().map(|holder| holder.owner).collect()
}

/// All pages of a list.
async fn list(admin: &dyn AdminChannel, prefix: &str) -> Vec<(Arc<str>, Vec<Holder>)> {
    let (prefix, mut from, mut locks) = (prefix.into(), "".into(), Vec::new());
    loop {
        let page = admin.list(&prefix, from).await.unwrap();
        locks.extend(page.locks);
        match page.next {
            Some(next) => from = next,
            None => return locks,
        }
    }
}

async fn keys_under(admin: &dyn AdminChannel, prefix: &str) -> Vec<String> {
    let held = |(key, holders): (Arc<str>, Vec<Holder>)| {
        assert_eq!(holders.len(), 1, "{holders:?}");
        assert!(holders[0].remaining > LEASE / 2 && holders[0].remaining <= LEASE);
        key.as_ref().to_owned()
    };
    let mut keys: Vec<_> = list(admin, prefix).await.into_iter().map(held).collect();
    // A key may be on two pages.
    keys.sort_unstable();
    keys.dedup();
    keys
}

async fn a_store_says_that_operators_can_look_at_its_locks(store: &dyn TestStore) {
    let backend = store.backend();
    assert!(backend.open().await.unwrap().into_admin().is_some());
    assert_eq!(backend.capabilities().admin, Ok(()));
}

async fn a_store_says_why_nobody_can_look_at_its_locks(store: &dyn TestStore) {
    let backend = store.backend();
    assert!(backend.open().await.unwrap().into_admin().is_none());
    assert!(backend.capabilities().admin.is_err());
}

async fn a_look_names_the_holder_and_who_waits_in_order(store: &dyn TestStore) {
    let contender = store.contender().await;
    let admin = contender.admin();
    let key: Arc<str> = "k".into();
    assert_eq!(admin.look(&key, 9).await.unwrap(), Default::default());
    hold(contender.channel(), &lock("k", "holder")).await;
    for waits in ["a", "b", "c"] {
        contender.queue(&lock("k", waits)).await;
    }
    let seen = admin.look(&key, 2).await.unwrap();
    let [Holder { owner, remaining }] = &seen.holders[..] else { panic!("{seen:?}") };
    assert_eq!(&**owner, "holder");
    assert!(*remaining > LEASE / 2 && *remaining <= LEASE, "{remaining:?}");
    assert_eq!(seen.waiting, ["a", "b"].map(Arc::from));
    assert_eq!(seen.waiting_total, 3);
}

async fn a_look_shows_no_foreign_value(store: &dyn TestStore) {
    let admin = admin(store).await;
    store.put("text", "theirs", None);
    store.put_other_type("other");
    for key in ["text", "other"] {
        assert_eq!(kind_of(admin.look(&key.into(), 9).await), StoreErrorKind::Foreign, "{key}");
    }
    // A lock of another program.
    store.put("lock", "theirs", Some(LEASE));
    assert_eq!(&*admin.look(&"lock".into(), 9).await.unwrap().holders[0].owner, "theirs");
}

async fn a_list_has_the_locks_under_a_prefix_and_nothing_else(store: &dyn TestStore) {
    let admin = admin(store).await;
    store.put("stock:text", "theirs", None);
    store.put("stock:cached", &"x".repeat(100_000), Some(LEASE));
    store.put_other_type("stock:other");
    for (number, key) in ["stock:7", "stock:8", "stoc", "jobs"].into_iter().enumerate() {
        hold(&*admin, &lock(key, &owner(number))).await;
    }
    assert_eq!(keys_under(&*admin, "stock:").await, ["stock:7", "stock:8"]);
    assert_eq!(keys_under(&*admin, "").await, ["jobs", "stoc", "stock:7", "stock:8"]);
}

async fn a_list_takes_any_prefix_literally(store: &dyn TestStore) {
    let admin = admin(store).await;
    // In a cluster, Redisson takes stray braces only after a hash tag.
    let prefixes = ["a*", "a?", "[a-z]", "a\\", "^", "{a}", "{b}}{", "é\n"];
    for (number, prefix) in prefixes.into_iter().enumerate() {
        hold(&*admin, &lock(&format!("{prefix}:x"), &owner(number))).await;
    }
    hold(&*admin, &lock("ab:x", &owner(99))).await;
    for prefix in prefixes {
        assert_eq!(keys_under(&*admin, prefix).await, [format!("{prefix}:x")], "{prefix:?}");
    }
}

async fn a_long_list_has_every_lock(store: &dyn TestStore) {
    let admin = admin(store).await;
    let mut expected: Vec<_> = (0..2_500).map(|number| format!("k:{number}")).collect();
    let locks = expected.iter().enumerate().map(|(number, key)| lock(key, &owner(number)));
    // Acquire concurrently: in sequence, some stores would take half a lease.
    for locks in locks.collect::<Vec<_>>().chunks(10) {
        for taken in join_all(locks.iter().map(|lock| admin.acquire(lock, LEASE))).await {
            assert_eq!(taken.unwrap(), Acquired::Granted);
        }
    }
    expected.sort_unstable();
    let mut keys: Vec<_> = list(&*admin, "k:").await.into_iter().map(|(key, _)| key).collect();
    // A key may be on two pages.
    keys.sort_unstable();
    keys.dedup();
    assert!(keys.iter().map(|key| &**key).eq(&expected));
}

async fn a_replaced_owner_has_lost_the_lock(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [old, new] = ["old", "new"].map(|owner| lock("k", owner));
    hold(&*admin, &old).await;
    let replaced = admin.replace(Some(&old.owner), &new, LEASE / 3).await.unwrap();
    let Replaced::Done { remaining } = replaced else { panic!("{replaced:?}") };
    assert!(remaining > LEASE / 2 && remaining <= LEASE, "{remaining:?}");
    assert_eq!(store.get("k").as_deref(), Some("new"));
    let renewals = [old.clone(), new.clone()].map(|lock| Renewal::new(lock, LEASE));
    assert_eq!(admin.renew(&renewals).await.unwrap(), [Renewed::Taken, Renewed::Renewed]);
    assert_eq!(admin.release(&old, CLAIM).await.unwrap(), Released::Taken);
    assert_eq!(admin.release(&new, CLAIM).await.unwrap(), Released::Freed);
    assert!(store.is_empty());
}

async fn a_replacement_has_a_lease_of_its_own(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [old, new] = ["old", "new"].map(|owner| lock("k", owner));
    hold(&*admin, &old).await;
    admin.replace(Some(&old.owner), &new, LEASE / 3).await.unwrap();
    assert!(admin.inspect(&"k".into()).await.unwrap().unwrap().remaining <= LEASE / 3);
}

/// Only the first of two replacements succeeds. Resending it after a lost reply reports success
/// again.
async fn an_owner_is_replaced_once(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [old, new, late] = ["old", "new", "late"].map(|owner| lock("k", owner));
    let replace =
        async |lock: &Lock, lease| admin.replace(Some(&old.owner), lock, lease).await.unwrap();
    assert_eq!(replace(&new, LEASE).await, Replaced::Gone);
    assert_eq!(store.get("k"), None);
    hold(&*admin, &old).await;
    assert!(matches!(replace(&new, LEASE).await, Replaced::Done { .. }));
    assert_eq!(replace(&new, SHORT).await, Replaced::Done { remaining: Duration::MAX });
    assert_eq!(replace(&late, LEASE).await, Replaced::HeldBy("new".into()));
    // The repeated request has not shortened the lease.
    assert!(admin.inspect(&"k".into()).await.unwrap().unwrap().remaining > LEASE / 2);
}

async fn anyone_is_replaced_where_nobody_is_named(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [old, new] = ["old", "new"].map(|owner| lock("k", owner));
    assert_eq!(admin.replace(None, &new, LEASE).await.unwrap(), Replaced::Gone);
    hold(&*admin, &old).await;
    let replaced = admin.replace(None, &new, LEASE).await.unwrap();
    assert!(matches!(replaced, Replaced::Done { .. }), "{replaced:?}");
    assert_eq!(store.get("k").as_deref(), Some("new"));
}

async fn what_is_no_lock_is_not_replaced(store: &dyn TestStore) {
    let admin = admin(store).await;
    let new = lock("k", "new");
    store.put("k", "theirs", None);
    assert_eq!(kind_of(admin.replace(None, &new, LEASE).await), StoreErrorKind::Foreign);
    assert_eq!(store.get("k").as_deref(), Some("theirs"));
    store.put_other_type("k");
    assert_eq!(kind_of(admin.replace(None, &new, LEASE).await), StoreErrorKind::Foreign);
}

async fn those_who_wait_are_served_after_a_replacement(store: &dyn TestStore) {
    let contender = store.contender().await;
    let [old, new, waits] = ["old", "new", "waits"].map(|owner| lock("k", owner));
    hold(contender.channel(), &old).await;
    contender.queue(&waits).await;
    contender.admin().replace(None, &new, LEASE).await.unwrap();
    let released = contender.channel().release(&new, CLAIM).await.unwrap();
    assert_eq!(released, granted_to(&waits));
    contender.hears(Heard::granted(&waits)).await;
}

async fn a_client_hears_that_an_owner_was_replaced(store: &dyn TestStore) {
    let [first, second] = [store.contender().await, store.contender().await];
    // In a cluster, a client only listens on nodes that it is connected to.
    for client in [&first, &second] {
        client.channel().inspect(&"k\n{}".into()).await.unwrap();
    }
    first.admin().announce(&"k\n{}".into()).await.unwrap();
    for client in [&first, &second] {
        client.hears(Heard::Replaced { key: "k\n{}".into() }).await;
    }
}

async fn a_read_lock_lists_all_its_holders(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [first, second, third] = share(&*admin, "k").await.map(|lock| lock.owner);
    let seen = admin.look(&"k".into(), 2).await.unwrap().holders;
    assert_eq!(seen.iter().map(|holder| &holder.owner).collect::<Vec<_>>(), [&third, &second]);
    assert!(seen[0].remaining > LEASE && seen[1].remaining <= LEASE, "{seen:?}");
    let locks = list(&*admin, "").await;
    let listed = locks[0].1.iter().map(|holder| &holder.owner);
    assert_eq!(listed.collect::<Vec<_>>(), [&third, &second, &first]);
}

async fn a_look_leaves_out_a_holder_whose_time_is_over(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [lasting, brief] = [1, 2].map(|number| lock("k", &format!("{}+0", owner(number))));
    hold(&*admin, &lasting).await;
    assert_eq!(admin.acquire(&brief, store.short()).await.unwrap(), Acquired::Granted);

    sleep(2 * store.short()).await;

    assert_eq!(holders(&*admin, "k").await, [lasting.owner]);
}

async fn one_of_those_who_share_a_lock_is_replaced(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [first, second, third] = share(&*admin, "k").await;
    let [new, late] = [4, 5].map(|number| lock("k", &format!("{}+0", owner(number))));
    let replaced = admin.replace(Some(&third.owner), &new, LEASE / 3).await.unwrap();
    let Replaced::Done { remaining } = replaced else { panic!("{replaced:?}") };
    assert!(remaining > LEASE && remaining <= 2 * LEASE, "{remaining:?}");
    let left = [&second, &first, &new].map(|lock| Arc::clone(&lock.owner));
    assert_eq!(holders(&*admin, "k").await, left);
    let again = admin.replace(Some(&third.owner), &new, SHORT).await.unwrap();
    assert_eq!(again, Replaced::Done { remaining: Duration::MAX });
    let refused = admin.replace(Some(&third.owner), &late, LEASE).await.unwrap();
    assert_eq!(refused, Replaced::HeldBy(Arc::clone(&second.owner)));
    assert_eq!(holders(&*admin, "k").await, left);
    let renewals = [&first, &third, &new].map(|lock| Renewal::new(lock.clone(), 2 * LEASE));
    let renewed = admin.renew(&renewals).await.unwrap();
    assert_eq!(renewed, [Renewed::Renewed, Renewed::Taken, Renewed::Renewed]);
}

async fn replacing_without_naming_an_owner_removes_all_readers(store: &dyn TestStore) {
    let admin = admin(store).await;
    let [first, ..] = share(&*admin, "k").await;
    let new = lock("k", &owner(4));
    let replaced = admin.replace(None, &new, LEASE).await.unwrap();
    assert!(matches!(replaced, Replaced::Done { .. }), "{replaced:?}");
    assert_eq!(holders(&*admin, "k").await, [Arc::clone(&new.owner)]);
    let renewal = Renewal::new(first, LEASE);
    assert_eq!(admin.renew(&[renewal]).await.unwrap(), [Renewed::Taken]);
    assert_eq!(admin.release(&new, CLAIM).await.unwrap(), Released::Freed);
    assert!(store.is_empty());
}
