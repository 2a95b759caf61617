//! Everything that version 0.1.12 added, by its full type: if this does not compile, programs of users
//! do not compile either. The items are those in which commit ed0fb861 differs from 6730bc2b.

// Lints of later compilers, and items that a later release advises against, are no reason to edit this.
#![allow(warnings, clippy::all)]

use distlock::{LockClient, LockError, LockKey};

#[tokio::test]
async fn each_of_several_keys_has_the_owner_that_the_store_shows() {
    let locks = LockClient::in_memory();
    let keys = [LockKey::literal("from"), LockKey::literal("to")];

    let call = locks.lock_all(keys.clone()).run(|held| async move {
        for key in keys {
            let owner: Result<&str, LockError> = held.owner_of(&key);
            assert_eq!(owner.unwrap(), locks.holder(key).await.unwrap().unwrap().0);
        }
    });

    call.await.unwrap();
}

#[tokio::test]
async fn future_with_a_scoped_default_does_not_borrow_its_client() {
    let locks = LockClient::in_memory();

    let task = tokio::spawn(locks.scope_default(async { 7 }));

    assert_eq!(task.await.unwrap(), 7);
}
