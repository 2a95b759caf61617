//! The rounds of a race.

use std::cell::Cell;
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use distlock::testing::{self, RaceError, Round};
use distlock::{LockClient, LockError, distributed_lock};

fn plain<T: Copy + Debug + Eq + RefUnwindSafe + Send + Sync + Unpin + UnwindSafe + 'static>() {}

const ALL: &'static [Round] = Round::ALL;
const NAMED: [Round; 3] = [Round::NoFault, Round::LossUnnoticed, Round::BodyStopped];

fn race_rounds<A: Debug, B: Debug>(
    rounds: &[Round],
    set_up: impl AsyncFnMut(),
    first: impl AsyncFnMut(LockClient) -> A,
    rival: impl AsyncFnMut(LockClient) -> B,
    check: impl AsyncFnMut(A, B),
) -> impl Future<Output = Result<usize, RaceError>> {
    plain::<Round>();
    testing::race_rounds::<A, B>(rounds, set_up, first, rival, check)
}

/// Right only for as long as the lock holds.
#[distributed_lock(key = "sales")]
async fn count(sales: &Cell<u8>) -> Result<(), LockError> {
    let before = sales.get();
    tokio::task::yield_now().await;
    sales.set(before + 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn race_fails_only_in_a_round_with_a_fault() {
    let sales = Cell::new(0);
    let play = async |rounds: &[Round]| {
        let (sale, check) =
            (async |_| count(&sales).await, async |_, _| assert_eq!(sales.get(), 2));
        race_rounds(rounds, async || sales.set(0), sale, sale, check).await
    };

    assert!(play(&[Round::NoFault]).await.unwrap() > 0);
    play(ALL).await.unwrap_err();
    assert!(NAMED.iter().all(|round| ALL.contains(round)));
}
