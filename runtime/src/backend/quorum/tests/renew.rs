//! Renewals while one node hangs in a restore or in a connect.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_restore_that_hangs_does_not_delay_the_rest_of_the_batch() {
    let nodes = nodes::<5>();
    let (channel, batch) = holding_two(&nodes).await;
    // The first lock is confirmed at once and restored. The second needs the slow node.
    nodes[0].store.remove("first");
    nodes[0].fates(|what| if what == What::Take { Fate::LOST } else { Fate::PROMPT });
    nodes[..2].iter().for_each(|node| node.store.remove("second"));
    nodes[4].all(Fate { back: Some(ms(10)), ..Fate::PROMPT });
    let start = Instant::now();

    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 2]);

    assert_eq!(start.elapsed(), ms(10));
}

#[tokio::test(start_paused = true)]
async fn a_slow_connect_does_not_delay_what_the_other_nodes_decide() {
    let nodes = nodes::<3>();
    let (channel, batch) = holding_two(&nodes).await;
    nodes[0].cut_and_open_after(4 * TIMEOUT);
    let start = Instant::now();

    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed; 2]);

    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_slow_connect_that_one_lock_needs_delays_the_batch_by_one_timeout_at_most() {
    let nodes = nodes::<3>();
    let (channel, batch) = holding_two(&nodes).await;
    nodes[0].cut_and_open_after(4 * TIMEOUT);
    nodes[0].store.remove("first");
    nodes[1].store.remove("second");
    let start = Instant::now();

    let renewed = channel.renew(&batch).await.unwrap();

    assert!(start.elapsed() < 2 * TIMEOUT, "{:?}", start.elapsed());
    assert_eq!(renewed, [Renewed::Renewed, Renewed::Unanswered]);
    // The connect goes on, and the node's late answer still restores both locks.
    sleep(4 * TIMEOUT).await;
    assert_eq!(owners(&nodes, "first"), of("a", &[true; 3]));
    assert_eq!(owners(&nodes, "second"), of("a", &[true; 3]));
}

/// A channel that holds the locks `first` and `second`, and their renewals.
async fn holding_two(nodes: &[Faulty]) -> (Arc<dyn Channel>, [Renewal; 2]) {
    let channel = channel(&quorum(nodes)).await;
    let batch = ["first", "second"].map(|key| Renewal::new(lock(key, "a"), LEASE));
    for renewal in &batch {
        channel.acquire(&renewal.lock, LEASE).await.unwrap();
    }
    (channel, batch)
}
