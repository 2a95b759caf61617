//! Renewals, and how they restore a lock on the nodes that have lost it.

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

#[tokio::test(start_paused = true)]
async fn a_majority_that_does_not_connect_fails_a_renewal_within_one_timeout() {
    let nodes = nodes::<3>();
    let (channel, batch) = holding_two(&nodes).await;
    nodes[..2].iter().for_each(|node| node.cut_and_open_after(4 * TIMEOUT));
    let start = Instant::now();

    let error = channel.renew(&batch).await.unwrap_err();

    assert_eq!(error.kind, StoreErrorKind::Unavailable);
    assert!(start.elapsed() < 2 * TIMEOUT, "{:?}", start.elapsed());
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

/// The first renewal copies a lock held on a bare majority to the other nodes.
#[tokio::test(start_paused = true)]
async fn a_renewal_restores_the_lock_where_it_is_not() {
    let nodes = nodes::<5>();
    nodes[3..].iter().for_each(|node| node.cut(true));
    let (quorum_a, ours) = (quorum(&nodes), lock("k", "a"));
    let a = channel(&quorum_a).await;
    assert_eq!(a.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);
    assert_eq!(owners(&nodes, "k"), of("a", &[true, true, true, false, false]));

    nodes[3..].iter().for_each(|node| node.cut(false));
    assert_eq!(renew(&*a, &ours).await, Renewed::Renewed);
    sleep(ms(1)).await;
    assert_eq!(owners(&nodes, "k"), of("a", &[true; 5]));

    nodes[2].store.remove("k");
    let b = channel(&quorum(&nodes)).await;
    let acquired = b.acquire(&lock("k", "b"), LEASE).await.unwrap();
    assert_eq!(acquired, Acquired::HeldBy("a".into()));
}

#[tokio::test(start_paused = true)]
async fn a_lost_majority_is_never_restored() {
    let nodes = nodes::<3>();
    let (quorum, ours) = (quorum(&nodes), lock("k", "a"));
    let channel = channel(&quorum).await;
    channel.acquire(&ours, LEASE).await.unwrap();
    nodes[..2].iter().for_each(|node| node.store.remove("k"));

    assert_eq!(renew(&*channel, &ours).await, Renewed::Gone);

    sleep(ms(1_000)).await;
    assert_eq!(owners(&nodes, "k"), of("a", &[false, false, true]));
    channel.release(&ours, CLAIM).await.unwrap();
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
}

#[tokio::test(start_paused = true)]
async fn a_late_restore_is_deleted_after_the_release() {
    let nodes = nodes::<3>();
    nodes[2].cut(true);
    let (quorum, ours) = (quorum(&nodes), lock("k", "a"));
    let before = channel(&quorum).await;
    before.acquire(&ours, LEASE).await.unwrap();
    nodes[2].cut(false);
    nodes[2].fates(|what| match what {
        What::Take => Fate { to_node: Some(ms(200)), back: Some(ms(1)) },
        _ => Fate::PROMPT,
    });
    assert_eq!(renew(&*before, &ours).await, Renewed::Renewed);
    // Release on a new connection to the third node, which can overtake the old connection.
    nodes[2].cut(false);
    let after = channel(&quorum).await;

    assert_eq!(after.release(&ours, CLAIM).await.unwrap(), Released::Freed);

    sleep(ms(199)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
    // Deletes are retried after random pauses, so one could remove the value before the test sees it.
    nodes[2].all(Fate::LOST);
    sleep(ms(2)).await;
    assert_eq!(owners(&nodes, "k"), of("a", &[false, false, true]), "the restore came late");
    nodes[2].all(Fate::PROMPT);
    sleep(ms(2_000)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
    sleep(2 * LEASE).await;
    assert_eq!(owed(&quorum), 0);
}

#[tokio::test(start_paused = true)]
async fn one_lock_of_a_batch_may_be_unknown_while_others_are_renewed() {
    let nodes = nodes::<3>();
    let (quorum, whole, part) = (quorum(&nodes), lock("whole", "a"), lock("part", "a"));
    let channel = channel(&quorum).await;
    channel.acquire(&whole, LEASE).await.unwrap();
    channel.acquire(&part, LEASE).await.unwrap();
    nodes[0].store.remove("part");
    nodes[2].all(Fate::LOST);
    let batch = [&whole, &part].map(|lock| Renewal::new(lock.clone(), LEASE));

    assert_eq!(channel.renew(&batch).await.unwrap(), [Renewed::Renewed, Renewed::Unanswered]);

    let error = channel.renew(&batch[1..]).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Unavailable);
}

/// After an `extend` to a shorter lease, the holder still counts on the longer one.
#[tokio::test(start_paused = true)]
async fn a_lock_is_restored_for_all_the_time_that_its_holder_was_promised() {
    for shortens in [false, true] {
        let (nodes, ours) = (nodes::<3>(), lock("k", "a"));
        let channel = channel(&quorum(&nodes)).await;
        channel.acquire(&ours, LEASE).await.unwrap();
        nodes[2].store.remove("k");

        channel.renew(&[Renewal { lock: ours, lease: LEASE / 10, shortens }]).await.unwrap();

        sleep(LEASE - ms(1_000)).await;
        assert_eq!(owners(&nodes, "k"), of("a", &[!shortens; 3]));
        sleep(ms(2_000)).await;
        assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_is_owed_for_as_long_as_an_extended_lease_lasts() {
    let (nodes, ours) = (nodes::<3>(), lock("k", "a"));
    let quorum = quorum(&nodes);
    let channel = channel(&quorum).await;
    channel.acquire(&ours, LEASE / 10).await.unwrap();
    channel.renew(&[Renewal::new(ours.clone(), LEASE)]).await.unwrap();
    sleep(ms(1)).await;
    nodes[2].cut(true);

    channel.release(&ours, CLAIM).await.unwrap();

    sleep(LEASE / 2).await;
    nodes[2].cut(false);
    sleep(ms(5_000)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
}
