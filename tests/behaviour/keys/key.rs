//! Keys, through the public API.

use std::collections::HashMap;
use std::fmt;

use distlock::{LockErrorKind, LockKey, lock_key, lock_template};

#[test]
fn literal_refuses_placeholders() {
    let error = LockKey::literal("stock:lock:<sku_id>").check().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::InvalidKey);
    assert!(error.to_string().contains("lock_key!"), "{error}");
}

#[test]
fn keys_are_equal_and_found_in_a_map_by_their_text_alone() {
    lock_template! { STOCK = "stock:<sku_id>", lease = "1m" }
    let sku_id = 7;
    let map = HashMap::from([(lock_key!("stock:<sku_id>"), "seven")]);

    for key in
        [STOCK.key(&7), LockKey::literal("stock:7"), LockKey::verbatim(format!("stock:{sku_id}"))]
    {
        assert_eq!(map.get(&key), Some(&"seven"), "{key:?}");
    }
    assert_ne!(STOCK.key(&7), STOCK.key(&8));
    assert_eq!(LockKey::literal("<invalid>"), LockKey::verbatim("<invalid>"));
}

/// If `Display` fails half-way, the truncated key could name another item.
#[test]
fn value_whose_display_fails_makes_the_key_invalid() {
    struct Failing;
    impl fmt::Display for Failing {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("7").and(Err(fmt::Error))
        }
    }
    let sku_id = Failing;

    let error = lock_key!("stock:<sku_id>").check().unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::InvalidKey);
    assert!(error.to_string().contains("Display implementation of <sku_id>"), "{error}");
}
