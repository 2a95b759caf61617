//! Work that panics while it is dropped after a loss has failed, like work that panics while it runs.

use std::cell::Cell;
use std::future::pending;

use distlock::testing::MemoryStore;
use distlock::{HeldLock, LockClient};
use testkit::{eventually, woken_within};

use crate::common::{LONG, literal, ms};

#[tokio::test]
async fn leader_is_elected_again_after_a_panic_in_the_drop_of_its_work() {
    let (store, terms) = (MemoryStore::new(), Cell::new(0));
    let leader = client(&store).leader(literal("leader"));

    let running = leader.run(async |term| lose_the_first_run(&store, &term, &terms).await);

    woken_within(LONG, running).await.unwrap().unwrap();
    assert_eq!(terms.get(), 2);
}

#[tokio::test]
async fn job_runs_again_after_a_panic_in_the_drop_of_its_work() {
    let (store, runs) = (MemoryStore::new(), Cell::new(0));
    let job = client(&store).job(literal("job")).every(ms(200)).without_max_hold();

    let running = job.run(async |tick| lose_the_first_run(&store, &tick, &runs).await);

    tokio::select! {
        ended = running => panic!("the job has ended: {ended:?}"),
        () = eventually("the job runs again", LONG, async || runs.get() > 1) => {}
    }
}

fn client(store: &MemoryStore) -> LockClient {
    LockClient::builder().memory_store(store.clone()).build().unwrap()
}

async fn lose_the_first_run(store: &MemoryStore, held: &HeldLock, runs: &Cell<u32>) {
    if runs.replace(runs.get() + 1) == 0 {
        let _variable = PanicsOnDrop;
        store.lose(held.key());
        pending::<()>().await;
    }
}

struct PanicsOnDrop;

impl Drop for PanicsOnDrop {
    fn drop(&mut self) {
        panic!("as the test wants");
    }
}
