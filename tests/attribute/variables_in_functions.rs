//! A function that a `macro_rules!` writes means the same with the attribute as without it.

#![deny(warnings)]
#![allow(clippy::manual_async_fn, reason = "a shape under test")]

use std::fmt::Debug;

use async_trait::async_trait;
use distlock::{LockError, distributed_lock};

use crate::{client_without_server, with_default};

/// Asserts that `$body` returns `$expected` without the attribute, and with it in each shape.
macro_rules! assert_returns {
    ($expected:expr, $body:tt) => {{
        fn unlocked() -> Result<i32, LockError> $body

        #[distributed_lock(key = "a")]
        fn synchronous() -> Result<i32, LockError> $body

        #[distributed_lock(key = "a")]
        async fn asynchronous() -> Result<i32, LockError> $body

        #[distributed_lock(key = "a", guard = _held)]
        #[distributed_lock(key = "b")]
        async fn stacked() -> Result<i32, LockError> $body

        #[distributed_lock(key = "a")]
        fn future() -> impl Future<Output = Result<i32, LockError>> {
            async move $body
        }

        let all = with_default(async |_| {
            [unlocked(), synchronous(), asynchronous().await, stacked().await, future().await]
        });
        assert_eq!(all.await.map(Result::unwrap), [$expected; 5]);
    }};
}

#[tokio::test]
async fn expression_keeps_its_grouping() {
    macro_rules! check {
        ($price:expr) => {
            assert_returns!(315, {
                let total = $price * 3;
                Ok(total)
            })
        };
    }
    check!(100 + 5);
}

#[tokio::test]
async fn expression_in_a_block_that_is_a_variable_keeps_its_grouping() {
    macro_rules! with_block {
        ($body:block) => {
            assert_returns!(315, $body)
        };
    }
    macro_rules! check {
        ($price:expr) => {
            with_block!({
                let total = $price * 3;
                Ok(total)
            })
        };
    }
    check!(100 + 5);
}

#[tokio::test]
async fn expression_in_or_after_a_leading_item_keeps_its_grouping() {
    macro_rules! check {
        ($price:expr) => {
            assert_returns!(630, {
                fn nested() -> i32 {
                    $price * 3
                }
                Ok(nested() * 2)
            });
            assert_returns!(630, {
                const FIRST: i32 = $price * 3;
                let second = $price * 3;
                Ok(FIRST + second)
            });
        };
    }
    check!(100 + 5);
}

#[tokio::test]
async fn each_kind_of_expression_keeps_its_grouping() {
    struct Shop {
        price: fn() -> i32,
    }
    impl Shop {
        fn price(&self) -> i32 {
            0
        }
    }
    const SHOP: Shop = Shop { price: || 9 };
    macro_rules! check {
        ($value:expr, $($after:tt)*) => {
            assert_returns!(9, {
                let value = $value $($after)*;
                Ok(value)
            })
        };
    }
    assert_eq!(SHOP.price(), 0);

    check!(-3_i32, .pow(2));
    check!(*&[9], [0]);
    check!(3_u8 as i32, .pow(2));
    check!(2..5, .sum());
    check!(|| 9, ());
    check!(SHOP.price, ());
}

#[tokio::test]
async fn final_expression_may_begin_with_a_block() {
    macro_rules! declare {
        ($value:expr) => {
            #[distributed_lock(key = "a", fallback_with = |_| 0)]
            async fn call() -> i32 {
                $value
            }
        };
    }
    declare!(if u8::MAX.is_power_of_two() { 1 } else { 3 } * 60);

    assert_eq!(with_default(async |_| call().await).await, 180);
}

#[tokio::test]
async fn negative_literal_still_works_as_a_constant_and_in_a_pattern() {
    fn same<const N: i32>() -> i32 {
        N
    }
    macro_rules! check {
        ($negative:literal) => {
            assert_returns!(-3, {
                let found @ $negative..=0 = same::<$negative>() else { return Ok(0) };
                Ok(found)
            })
        };
    }
    check!(-3);
}

#[tokio::test]
async fn fallback_still_sees_a_leading_item() {
    macro_rules! declare {
        ($price:expr) => {
            #[distributed_lock(key = "a", fallback = Ok(price!() + name.len()))]
            async fn call(name: String) -> Result<usize, LockError> {
                macro_rules! price {
                    () => {
                        $price
                    };
                }
                let price = $price;
                Ok(price + name.len())
            }
        };
    }
    declare!(100 + 5);

    assert_eq!(client_without_server().scope_default(call("tea".into())).await.unwrap(), 108);
}

#[tokio::test]
async fn expression_after_an_inner_attribute_keeps_its_grouping() {
    macro_rules! check {
        ($price:expr) => {
            assert_returns!(
                315,
                {
                    #![allow(unused_mut)]
                    let mut total = $price * 3;
                    Ok(total)
                }
            )
        };
    }
    check!(100 + 5);
}

#[tokio::test]
async fn pattern_and_type_keep_their_grouping() {
    macro_rules! check {
        ($either:pat, $object:ty) => {
            assert_returns!(5, {
                let found @ $either = 5 else { return Ok(0) };
                let shown: &$object = &found;
                assert_eq!(format!("{shown:?}"), "5");
                Ok(found)
            })
        };
    }
    check!(3 | 5, dyn Debug + Sync);
}

#[tokio::test]
async fn statement_with_a_semicolon_still_compiles_without_a_warning() {
    macro_rules! declare {
        ($($statement:stmt);* => $value:expr) => {
            #[distributed_lock(key = "a")]
            fn call() -> Result<bool, LockError> {
                fn nested() -> bool {
                    $($statement;)*
                    $value
                }
                $($statement;)*
                Ok(nested() && $value)
            }
        };
    }
    declare!(let mut all = 0..3; let is = all.len() == 3 || all.end == 0; all.next(); all.end += 1 => is && all == (1..4));

    assert!(with_default(async |_| call().unwrap()).await);
}

#[tokio::test]
#[allow(redundant_semicolons, reason = "reported for the function without the attribute")]
async fn statement_with_an_attribute_still_compiles() {
    macro_rules! check {
        ($statement:stmt) => {
            assert_returns!(1, {
                $statement;
                Ok(1)
            })
        };
    }
    check!(
        #[cfg(any())]
        return Ok(0)
    );
}

#[tokio::test]
async fn expression_with_a_statement_or_a_generic_path_keeps_its_grouping() {
    fn same<const N: i32>() -> i32 {
        N
    }
    macro_rules! check {
        ($price:expr) => {
            assert_returns!(315, {
                let total = $price * 3;
                Ok(total)
            })
        };
    }
    macro_rules! outer {
        ($statement:stmt, $name:ident, $function:path) => {
            check!(100 + { $statement $name });
            check!($function() + 100);
        };
    }
    outer!(let tax: i32 = 5, tax, same<5>);
}

#[tokio::test]
async fn length_in_the_signature_keeps_its_grouping() {
    macro_rules! declare {
        ($sum:expr) => {
            #[distributed_lock(key = "a")]
            async fn zeros() -> Result<[u8; $sum * 3], LockError> {
                Ok(Default::default())
            }
        };
    }
    declare!(1 + 2);

    assert_eq!(with_default(async |_| zeros().await.unwrap().len()).await, 9);
}

#[tokio::test]
async fn reference_to_a_type_with_several_bounds_compiles() {
    macro_rules! declare {
        ($object:ty, $opaque:ty) => {
            #[distributed_lock(key = "a", when = (first as &$object, true).1)]
            async fn show(first: &$object, second: &$opaque) -> Result<String, LockError> {
                Ok(format!("{first:?}{second:?}"))
            }
        };
    }
    declare!(dyn Debug + Sync, impl Debug + Sync);

    assert_eq!(with_default(async |_| show(&1, &2).await.unwrap()).await, "12");
}

/// `#[async_trait]` loses the grouping itself, in the trait as well as in its implementation.
#[tokio::test]
async fn async_trait_method_is_unchanged_and_parentheses_keep_its_grouping() {
    macro_rules! declare {
        ($price:expr) => {
            #[async_trait]
            trait Shop {
                async fn totals(&self) -> Result<([u8; $price * 3], i32, i32), LockError> {
                    const BARE: i32 = $price * 3;
                    Ok((std::array::from_fn(|_| 0), BARE, ($price) * 3))
                }
            }

            impl Shop for bool {}

            #[async_trait]
            impl Shop for u8 {
                #[distributed_lock(key = "a")]
                async fn totals(&self) -> Result<([u8; $price * 3], i32, i32), LockError> {
                    const BARE: i32 = $price * 3;
                    Ok((std::array::from_fn(|_| 0), BARE, ($price) * 3))
                }
            }
        };
    }
    declare!(100 + 5);

    let locked = with_default(async |_| 0_u8.totals().await.unwrap()).await;

    assert_eq!(locked, true.totals().await.unwrap());
    assert_eq!(locked.2, 315);
}

#[tokio::test]
async fn parentheses_keep_the_grouping_below_another_attribute() {
    macro_rules! declare {
        ($price:expr) => {
            #[tracing::instrument]
            #[distributed_lock(key = "a")]
            async fn total() -> Result<i32, LockError> {
                let total = ($price) * 3;
                Ok(total)
            }
        };
    }
    declare!(100 + 5);

    assert_eq!(with_default(async |_| total().await.unwrap()).await, 315);
}
