//! The rate limit that `semaphores.md` recommends for a backlog.

use std::cell::RefCell;
use std::time::Duration;

use distlock::LockClient;
use distlock::testing::MemoryStore;
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::pages::blocks;

include!("printed/backlog.rs");

#[test]
fn page_prints_the_code_that_runs() {
    let printed = include_str!("printed/backlog.rs").to_owned();
    assert!(blocks("runtime/docs/semaphores.md", "rust").contains(&printed));
}

#[tokio::test(start_paused = true)]
async fn two_instances_share_the_rate_evenly_and_nobody_times_out() {
    let store = MemoryStore::new();
    let instances =
        [(); 2].map(|()| LockClient::builder().memory_store(store.clone()).build().unwrap());
    let sent = RefCell::new(Vec::new());

    let send = async |instance: usize| {
        instances[instance].scope_default(send_mail("ann@example.com")).await.unwrap();
        sent.borrow_mut().push((Instant::now(), instance));
    };
    join_all([[0; 100], [1; 100]].concat().into_iter().map(send)).await;

    let sent = sent.into_inner();
    for pair in sent.windows(2) {
        assert!(pair[1].0 - pair[0].0 >= Duration::from_millis(100), "{pair:?}");
    }
    let of_the_first = sent[..100].iter().filter(|(_, instance)| *instance == 0).count();
    assert!((45..=55).contains(&of_the_first), "{of_the_first} of the first 100");
}
