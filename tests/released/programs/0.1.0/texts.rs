//! Texts that outlive a process, in stores and in messages.

use distlock::{DetachedLock, LockClient, LockKey, MemoryStore};

/// It may wait in a message queue while the workers are upgraded.
#[test]
fn a_detached_lock_is_read_from_its_text() {
    for (text, key) in [
        ("distlock1;web:1/0123456789abcdef0123456789abcdef;order:7", "order:7"),
        ("distlock1;a%3bb/0123456789abcdef0123456789abcdef+3;%7ba%7d%20%c3%a9", "{a} é"),
    ] {
        let detached: DetachedLock = text.parse().unwrap();
        assert_eq!(detached.key(), key);
        assert_eq!(detached.to_string(), text);
    }
}

#[test]
fn a_verbatim_key_keeps_its_text() {
    let key = LockKey::verbatim("as <it> is: 100%");
    key.check().unwrap();
    assert_eq!(key.as_str(), "as <it> is: 100%");
}

/// Its owner ends in `+<limit>`, with 0 for none: operators and other clients read it.
#[tokio::test]
async fn an_owner_among_others_ends_in_its_limit() {
    let locks = LockClient::builder().memory_store(MemoryStore::new()).build().unwrap();
    let shared = locks.lock(LockKey::literal("report")).shared().acquire().await.unwrap();
    let limited = locks.lock(LockKey::literal("payments")).max_holders(3).acquire().await.unwrap();

    assert!(shared.owner().ends_with("+0"), "{}", shared.owner());
    assert!(limited.owner().ends_with("+3"), "{}", limited.owner());
}
