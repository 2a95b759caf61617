//! Which known name is offered for an unknown one.

use distlock_template::nearest;

#[test]
fn misspelt_name_is_recognised() {
    for word in ["oder_id", "order_idd", "orderId", "order"] {
        assert_eq!(nearest(word, ["order_id", "amount"]), Some("order_id"), "{word}");
    }
}

/// A key with the suggested name would compile, and lock the wrong thing.
#[test]
fn name_of_another_thing_is_not_offered_for_its_common_ending() {
    assert_eq!(nearest("user_id", ["order_id"]), None);
    assert_eq!(nearest("sku_id", ["user_id", "shop_id"]), None);
}
