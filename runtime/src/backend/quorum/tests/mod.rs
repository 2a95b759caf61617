//! Tests of a quorum whose nodes are down, silent, slow, or restarted without data. They use memory
//! stores behind a simulated network, under paused time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::poll_immediate;
use tokio::time::{Instant, sleep};

use self::faulty::{Fate, Faulty, What};
use super::QuorumBackend;
use crate::backend::contract::{CLAIM, Contender, LEASE, lock};
use crate::backend::{
    Acquired, Backend, Channel, Contended, Issued, Lock, Released, Renewal, Renewed,
    StoreErrorKind, contender_of,
};

mod client;
mod faulty;
mod nemesis;
mod renew;
mod tokens;
mod wake;

const TIMEOUT: Duration = Duration::from_millis(250);

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn nodes<const N: usize>() -> [Faulty; N] {
    std::array::from_fn(|_| Faulty::new())
}

/// A new client of the nodes.
fn quorum(nodes: &[Faulty]) -> Arc<QuorumBackend> {
    Arc::new(QuorumBackend::new(nodes.iter().map(Faulty::backend).collect(), TIMEOUT))
}

async fn channel(quorum: &QuorumBackend) -> Arc<dyn Channel> {
    match quorum.channel() {
        Some(channel) => channel,
        None => quorum.open().await.unwrap(),
    }
}

/// The owner on each node.
fn owners(nodes: &[Faulty], key: &str) -> Vec<Option<String>> {
    let owner = |value: String| contender_of(&value).to_owned();
    nodes.iter().map(|node| node.store.get(key).map(owner)).collect()
}

fn of(owner: &str, on: &[bool]) -> Vec<Option<String>> {
    on.iter().map(|stands| stands.then(|| owner.to_owned())).collect()
}

async fn renew(channel: &dyn Channel, lock: &Lock) -> Renewed {
    let renewal = Renewal::new(lock.clone(), LEASE);
    channel.renew(&[renewal]).await.unwrap()[0]
}

fn owed(quorum: &QuorumBackend) -> usize {
    quorum.0.nodes.iter().map(|node| node.owes()).sum()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_refused_or_silent_costs_no_time() {
    let nodes = nodes::<3>();
    let quorum = quorum(&nodes);
    let start = Instant::now();
    for fault in ["refused", "silent", "unanswered"] {
        match fault {
            "refused" => nodes[0].cut(true),
            "silent" => {
                nodes[0].cut(false);
                nodes[0].all(Fate::LOST);
            }
            _ => nodes[0].all(Fate::UNANSWERED),
        }
        for round in 0..100 {
            let ours = lock("k", &format!("{fault} {round}"));
            let channel = channel(&quorum).await;
            assert_eq!(channel.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);
            assert_eq!(renew(&*channel, &ours).await, Renewed::Renewed);
            assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Freed);
        }
        assert_eq!(start.elapsed(), Duration::ZERO, "{fault}");
    }
    nodes[0].all(Fate::PROMPT);
    sleep(2 * LEASE).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
    assert_eq!(owed(&quorum), 0);
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_the_store_is_unavailable_within_one_time_out() {
    let nodes = nodes::<5>();
    let quorum = quorum(&nodes);
    let channel = channel(&quorum).await;
    nodes[..3].iter().for_each(|node| node.all(Fate::UNANSWERED));
    let (start, ours) = (Instant::now(), lock("k", "ours"));

    let error = channel.acquire(&ours, LEASE).await.unwrap_err();

    assert_eq!(error.kind, StoreErrorKind::Unavailable);
    assert!(error.message.contains("3 of the 5 nodes"), "{}", error.message);
    assert!(start.elapsed() < 2 * TIMEOUT, "{:?}", start.elapsed());
    // The values that the nodes set without replying are deleted soon.
    nodes.iter().for_each(|node| node.all(Fate::PROMPT));
    sleep(ms(1_500)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 5]));
    sleep(LEASE).await;
    assert_eq!(owed(&quorum), 0);
}

#[tokio::test(start_paused = true)]
async fn acquire_that_was_never_sent_causes_no_deletes() {
    let nodes = nodes::<3>();
    let quorum = quorum(&nodes);
    let channel = channel(&quorum).await;
    nodes.iter().for_each(Faulty::withdraw_all);

    channel.acquire(&lock("k", "ours"), LEASE).await.unwrap_err();

    sleep(TIMEOUT).await;
    assert_eq!(owed(&quorum), 0);
}

/// The node answers the first deletes before the acquire arrives, as when it had to be sent again.
#[tokio::test(start_paused = true)]
async fn a_cancelled_acquire_that_arrives_after_its_release_is_deleted() {
    // Before and after the node's timeout.
    for late in [TIMEOUT / 2, 2 * TIMEOUT] {
        let nodes = nodes::<3>();
        let (quorum, ours) = (quorum(&nodes), lock("k", "a"));
        // A connection of its own, so that the deletes do not queue behind the acquire.
        let other = Contender::on(Arc::clone(&quorum) as Arc<dyn Backend>).await;
        for node in &nodes {
            node.fates(move |what| match what {
                What::Take => Fate { to_node: Some(late), ..Fate::PROMPT },
                _ => Fate::PROMPT,
            });
        }
        assert!(poll_immediate(other.channel().acquire(&ours, LEASE)).await.is_none());

        assert_eq!(channel(&quorum).await.release(&ours, CLAIM).await.unwrap(), Released::Gone);

        sleep(LEASE / 2).await;
        assert_eq!(owners(&nodes, "k"), of("", &[false; 3]), "{late:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn places_on_a_node_that_was_silent_go_once_it_is_back() {
    let nodes = nodes::<3>();
    let held = channel(&quorum(&nodes)).await;
    held.acquire(&lock("k", "a"), LEASE).await.unwrap();
    let (quorum, waits) = (quorum(&nodes), lock("k", "b"));
    let contender = Contender::on(Arc::clone(&quorum) as Arc<dyn Backend>).await;
    contender.contend(&waits).await;
    nodes[0].all(Fate::LOST);
    held.release(&lock("k", "a"), CLAIM).await.unwrap();
    assert_eq!(contender.contend(&waits).await, Contended::Granted);
    contender.channel().release(&waits, CLAIM).await.unwrap();
    nodes[0].all(Fate::PROMPT);
    sleep(ms(3_000)).await;
    assert!(nodes.iter().all(|node| node.store.is_empty()));
    sleep(LEASE).await;
    assert_eq!(owed(&quorum), 0);
}

#[tokio::test(start_paused = true)]
async fn grants_of_a_lost_round_are_released_immediately() {
    let nodes = nodes::<3>();
    nodes[1].store.insert_foreign("k", "other/1", Some(LEASE));
    nodes[2].store.insert_foreign("k", "other/1", Some(LEASE));
    let channel = channel(&quorum(&nodes)).await;

    let acquired = channel.acquire(&lock("k", "ours"), LEASE).await.unwrap();

    assert_eq!(acquired, Acquired::HeldBy("other/1".into()));
    assert_eq!(owners(&nodes, "k"), of("other/1", &[false, true, true]));
}

/// The delete of a lost round arrives after the next round has taken the lock.
#[tokio::test(start_paused = true)]
async fn a_late_delete_does_not_hit_the_next_round() {
    let nodes = nodes::<3>();
    let theirs = ["other/1", "other/2"];
    for (node, owner) in nodes[1..].iter().zip(theirs) {
        node.store.insert_foreign("k", owner, Some(LEASE));
    }
    // The delete is sent on a connection that closes before the reply.
    nodes[0].fates(|what| match what {
        What::Release => Fate { to_node: Some(ms(600)), back: None },
        _ => Fate::PROMPT,
    });
    let (quorum, ours) = (quorum(&nodes), lock("k", "ours"));
    let first = channel(&quorum).await;
    assert!(first.acquire(&ours, LEASE).await.unwrap_err().is_split);
    nodes[0].cut(false);
    nodes[0].all(Fate::PROMPT);
    nodes.iter().for_each(|node| node.store.remove("k"));

    let second = channel(&quorum).await;
    assert_eq!(second.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);
    sleep(ms(2_000)).await;

    assert_eq!(owners(&nodes, "k"), of("ours", &[true; 3]));
    second.release(&ours, CLAIM).await.unwrap();
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
}

/// A value left on a node by an earlier round does not block the next round, and is deleted.
#[tokio::test(start_paused = true)]
async fn left_overs_of_an_earlier_round_do_not_block_the_next() {
    let nodes = nodes::<3>();
    nodes[1].store.insert_foreign("k", "other/1", Some(LEASE));
    nodes[2].store.insert_foreign("k", "other/2", Some(LEASE));
    nodes[0].fates(|what| match what {
        What::Release => Fate::LOST,
        _ => Fate::PROMPT,
    });
    let (quorum, ours) = (quorum(&nodes), lock("k", "ours"));
    let channel = channel(&quorum).await;
    assert!(channel.acquire(&ours, LEASE).await.unwrap_err().is_split);
    nodes[1..].iter().for_each(|node| node.store.remove("k"));

    assert_eq!(channel.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);

    channel.release(&ours, CLAIM).await.unwrap();
    nodes[0].all(Fate::PROMPT);
    sleep(ms(3_000)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
    assert_eq!(owed(&quorum), 0);
}

#[tokio::test(start_paused = true)]
async fn a_late_grant_counts_from_then_on() {
    let nodes = nodes::<3>();
    nodes[2].fates(|what| match what {
        What::Take => Fate { to_node: Some(ms(100)), back: Some(ms(1)) },
        _ => Fate::PROMPT,
    });
    let (quorum, ours) = (quorum(&nodes), lock("k", "a"));
    let channel = channel(&quorum).await;
    channel.acquire(&ours, LEASE).await.unwrap();
    assert_eq!(owners(&nodes, "k"), of("a", &[true, true, false]));
    sleep(ms(150)).await;
    assert_eq!(owners(&nodes, "k"), of("a", &[true; 3]));
    // The hold survives the loss of a node from the original majority.
    nodes[0].cut(true);
    assert_eq!(renew(&*channel, &ours).await, Renewed::Renewed);
    channel.release(&ours, CLAIM).await.unwrap();
    nodes[0].cut(false);
    sleep(ms(2_000)).await;
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
}

/// A node held by another owner does not count, and keeps its value.
#[tokio::test(start_paused = true)]
async fn a_node_of_another_holder_is_left_alone() {
    let nodes = nodes::<3>();
    nodes[1].store.insert_foreign("k", "other", Some(LEASE));
    let ours = lock("k", "a");
    let channel = channel(&quorum(&nodes)).await;
    assert_eq!(channel.acquire(&ours, LEASE).await.unwrap(), Acquired::Granted);
    assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Freed);
    assert_eq!(owners(&nodes, "k"), of("other", &[false, true, false]));

    nodes[2].cut(true);
    let error = channel.acquire(&ours, LEASE).await.unwrap();
    assert_eq!(error, Acquired::HeldBy("other".into()));
}

/// Nodes that never granted the lock do not make a release fail.
#[tokio::test(start_paused = true)]
async fn a_release_counts_what_was_held() {
    let nodes = nodes::<3>();
    nodes[2].cut(true);
    let ours = lock("k", "a");
    let channel = channel(&quorum(&nodes)).await;
    channel.acquire(&ours, LEASE).await.unwrap();
    assert_eq!(channel.release(&ours, CLAIM).await.unwrap(), Released::Freed);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_too_few_answer_is_unknown_and_then_known() {
    let nodes = nodes::<3>();
    let (quorum, ours) = (quorum(&nodes), lock("k", "a"));
    let first = channel(&quorum).await;
    first.acquire(&ours, LEASE).await.unwrap();
    nodes[..2].iter().for_each(|node| node.all(Fate::UNANSWERED));
    let error = first.release(&ours, CLAIM).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Unavailable);
    nodes[..2].iter().for_each(|node| node.all(Fate::PROMPT));
    assert_eq!(first.release(&ours, CLAIM).await.unwrap(), Released::Gone);
    assert_eq!(owners(&nodes, "k"), of("", &[false; 3]));
}
