//! What the library relies on in other crates, though their docs do not promise it.

use std::cell::RefCell;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::task::yield_now;

/// Requests on a channel take effect in the order of their first polls. Above 30 futures, `join_all`
/// takes another path.
#[tokio::test]
async fn joined_futures_are_first_polled_in_their_order() {
    for count in [2, 30, 31, 1000] {
        let polled = RefCell::new(Vec::new());
        let request = async |number| {
            polled.borrow_mut().push(number);
            yield_now().await;
        };

        join_all((0..count).map(&request)).await;
        assert_eq!(polled.take(), Vec::from_iter(0..count));

        (0..count).map(&request).collect::<FuturesUnordered<_>>().count().await;
        assert_eq!(polled.take(), Vec::from_iter(0..count));
    }
}
