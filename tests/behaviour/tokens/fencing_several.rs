//! A call with several keys has a fencing token and an owner for each.

use distlock::{HeldLock, LockErrorKind, LockKey};
use testkit::{Store, on_every_store, on_every_store_without_a_runtime, unique_key};

use crate::common::{LONG, literal};

on_every_store! {
    each_token_lies_between_those_of_the_holds_before_and_after,
    key_held_around_the_call_keeps_its_token,
    transfer_and_fee_stamp_an_account_alike_for_all_pairs,
    key_that_the_call_did_not_lock_has_none,
    released_keys_have_none,
}

on_every_store_without_a_runtime! {
    blocking_code_gets_each_token,
}

fn keys() -> [LockKey; 2] {
    ["token-a", "token-b"].map(|prefix| literal(&unique_key(prefix)))
}

async fn each_token_lies_between_those_of_the_holds_before_and_after(store: Store) {
    let (keys, client) = (keys(), store.builder().wait(LONG).build().unwrap());
    let alone = async |key| {
        let call = client.lock(key).run(|held| async move { held.fencing_token().await });
        call.await.unwrap().unwrap()
    };
    for request in [client.lock_all(keys.clone()), client.lock_all(keys.clone()).fencing()] {
        let before = [alone(&keys[0]).await, alone(&keys[1]).await];

        let guard = request.acquire().await.unwrap();
        let mut tokens = Vec::new();
        for key in &keys {
            let token = guard.fencing_token_of(key).await.unwrap();
            assert_eq!(guard.scope(alone(key)).await.unwrap(), token, "a nested call on {key}");
            tokens.push(token);
        }
        assert_eq!(guard.fencing_token().await.unwrap(), tokens[0]);
        guard.release().await.unwrap();

        for ((key, before), token) in keys.iter().zip(before).zip(tokens) {
            let after = alone(key).await;
            assert!(before < token && token < after, "{key}: {before}, {token}, {after}");
        }
    }
}

async fn key_held_around_the_call_keeps_its_token(store: Store) {
    let (keys, client) = (keys(), store.builder().wait(LONG).build().unwrap());
    let outer = client.lock(&keys[1]).acquire().await.unwrap();

    let both =
        client.lock_all(keys.clone()).run(async |held| held.fencing_token_of(&keys[1]).await);
    let token = outer.scope(both).await.unwrap().unwrap().unwrap();

    assert_eq!(token, outer.fencing_token().await.unwrap());
}

/// A transfer locks two accounts, and its fee only the payer's. The payer's row admits both calls only
/// if their stamps are equal. With twelve accounts, byte order differs from numeric order.
async fn transfer_and_fee_stamp_an_account_alike_for_all_pairs(store: Store) {
    let (prefix, client) = (unique_key("account"), store.builder().wait(LONG).build().unwrap());
    let account = |id: u8| literal(&format!("{prefix}:{id}"));
    let pairs = (1..=12).flat_map(|from| (1..=12).map(move |to| (from, to)));
    for (from, to) in pairs.filter(|(from, to)| from != to) {
        let stamp = async |held: HeldLock| {
            let token = held.fencing_token_of(account(from)).await.unwrap();
            (token, held.owner_of(account(from)).unwrap().to_owned())
        };
        let transfer = || client.lock_all([account(from), account(to)]);
        let fee = || client.lock(account(from));
        for (outer, inner) in [(transfer(), fee()), (fee(), transfer())] {
            let both = outer.run(async |held| (stamp(held).await, inner.run(stamp).await.unwrap()));

            let (outer, inner) = both.await.unwrap();

            assert_eq!(outer, inner, "from {from} to {to}");
        }
    }
}

async fn key_that_the_call_did_not_lock_has_none(store: Store) {
    let client = store.builder().namespace("shop").wait(LONG).build().unwrap();
    let name = unique_key("token");
    let (locked, around) = (literal(&format!("stock:{name}")), literal(&format!("cart:{name}")));
    let outer = client.lock(&around).acquire().await.unwrap();
    let guard = outer.scope(client.lock(&locked).acquire()).await.unwrap().unwrap();

    assert_eq!(
        guard.fencing_token_of(&locked).await.unwrap(),
        guard.fencing_token().await.unwrap()
    );
    // The end of the key, the key as stored, the key of another call, and an invalid key.
    for key in [literal(&name), literal(guard.key()), around, literal("")] {
        let error = guard.fencing_token_of(&key).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::InvalidKey, "{key}: {error}");
        assert_eq!(guard.owner_of(&key).unwrap_err().kind(), LockErrorKind::InvalidKey, "{key}");
    }
    assert_eq!(guard.owner_of(&locked).unwrap(), guard.owner());
}

async fn released_keys_have_none(store: Store) {
    let (keys, client) = (keys(), store.builder().wait(LONG).build().unwrap());
    let held = client.lock_all(keys.clone()).fencing().run(async |held| held).await.unwrap();

    for key in &keys {
        let error = held.fencing_token_of(key).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Lost { completed: false }, "{error}");
    }
}

fn blocking_code_gets_each_token(store: &Store) {
    let (keys, locks) = (keys(), store.builder().wait(LONG).build().unwrap().blocking());

    let call = locks.lock_all(keys.clone()).run(|held| {
        for key in &keys {
            let nested = locks.lock(key).run(|held| held.blocking_fencing_token());
            assert_eq!(held.blocking_fencing_token_of(key).unwrap(), nested.unwrap().unwrap());
        }
    });

    call.unwrap();
}
