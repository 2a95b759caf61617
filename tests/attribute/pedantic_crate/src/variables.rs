//! Variables of a `macro_rules!`, whose parentheses must cause no lint.

#![forbid(clippy::items_after_statements, unused_braces, unused_parens)]

use locks::{LockError, distributed_lock};

macro_rules! declare {
    ($sum:expr, $is_off:expr, $either:pat, $object:ty, $body:block) => {
        /// Variables in each place, with and without a need for parentheses.
        ///
        /// # Errors
        ///
        /// Fails if locking fails.
        #[distributed_lock(
            key = "strict:variables",
            crate = locks,
            when = !$is_off,
            max_waiters = $sum,
            if_busy = Ok([$sum * 3; $sum * 3])
        )]
        pub async fn everywhere(shown: &$object) -> Result<[usize; $sum * 3], LockError> {
            const FIRST: usize = $sum * 3;

            let sum = $sum;
            let text: Box<$object> = Box::new(format!("{shown:?}"));
            if $is_off {
                std::future::ready(text).await;
            }
            if let $either = sum {
                return Ok([FIRST; $sum * 3]);
            }
            let product = sum * $sum;
            Ok([product; $sum * 3])
        }

        /// The whole block is a variable.
        ///
        /// # Errors
        ///
        /// Fails if locking fails.
        #[distributed_lock(key = "strict:variables", crate = locks)]
        pub async fn whole_block() -> Result<u8, LockError> $body
    };
}

declare!(1 + 2, std::process::id() == 0, 3 | 5, dyn std::fmt::Debug + Send + Sync, {
    const ONE: u8 = 1;

    std::future::ready(Ok(ONE)).await
});
