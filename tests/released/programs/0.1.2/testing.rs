//! The module `testing`.

use std::cell::Cell;
use std::error::Error;
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use distlock::testing::{self, RaceError};
use distlock::{LockClient, LockError, distributed_lock};

fn error<T: Error + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe + 'static>() {}

fn race<A: Debug, B: Debug>(
    set_up: impl AsyncFnMut(),
    first: impl AsyncFnMut(LockClient) -> A,
    rival: impl AsyncFnMut(LockClient) -> B,
    check: impl AsyncFnMut(A, B),
) -> impl Future<Output = Result<usize, RaceError>> {
    error::<RaceError>();
    testing::race::<A, B>(set_up, first, rival, check)
}

#[distributed_lock(key = "stock")]
async fn sell(items: &Cell<i32>) -> Result<(), LockError> {
    tokio::task::yield_now().await;
    if items.get() > 0 {
        items.set(items.get() - 1);
    }
    Ok(())
}

#[tokio::test]
async fn race_passes_or_fails_by_its_check() {
    let items = Cell::new(0);
    let leaves = async |left| {
        let sale = async |_| sell(&items).await;
        race(async || items.set(1), sale, sale, async |_, _| assert_eq!(items.get(), left)).await
    };

    assert!(leaves(0).await.unwrap() > 0);
    leaves(1).await.unwrap_err();
}
