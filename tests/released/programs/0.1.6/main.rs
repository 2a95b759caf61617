//! Everything that version 0.1.6 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit 53ee40a6 differs from a040be85, without
//! the hidden names that begin with `__`.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use std::collections::HashMap;

use distlock::guide::{
    concepts, connecting, deploying, error_kinds, files, outages, overload, routes_in_depth,
    several_keys, testing_in_depth,
};
use distlock::{LockClient, LockGuard, LockKey, lock_key};

#[tokio::test]
async fn guard_is_found_in_a_map_by_the_text_of_its_key() {
    let locks = LockClient::in_memory();
    let sku_id = 7;
    let key: LockKey = lock_key!("stock:<sku_id>");
    let mut guards: HashMap<LockKey, LockGuard> = HashMap::new();

    guards.insert(key.clone(), locks.lock(key.clone()).acquire().await.unwrap());

    assert_eq!(key, LockKey::literal("stock:7"));
    assert_ne!(key, LockKey::literal("stock:8"));
    guards.remove(&LockKey::literal("stock:7")).unwrap().release().await.unwrap();
}
