//! Which contender a release wakes, also when the nodes have different queues and one of them
//! replies late.

use std::sync::{Mutex, Weak};

use super::*;
use crate::backend::Events;

#[tokio::test(start_paused = true)]
async fn a_late_reply_to_a_release_wakes_no_second_contender() {
    assert_eq!(woken([&["c", "b"], &["b", "c"], &["b", "c"]]).await, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_to_a_release_wakes_a_contender_if_no_other_node_had_one() {
    assert_eq!(woken([&["c"], &[], &[]]).await, ["c"]);
}

/// The contenders that a release wakes, given the queue of each node. The first node is late.
async fn woken(queues: [&[&str]; 3]) -> Vec<String> {
    let nodes = nodes::<3>();
    let (holder, held) = (channel(&quorum(&nodes)).await, lock("k", "a"));
    holder.acquire(&held, LEASE).await.unwrap();
    let woken = Arc::new(Woken::default());
    let mut listening = Vec::new();
    for (node, queue) in nodes.iter().zip(queues) {
        let (backend, events) = (node.backend(), Arc::downgrade(&woken) as Weak<dyn Events>);
        let channel = backend.open_listening(events).await.unwrap();
        for owner in queue {
            channel.contend(&lock("k", owner), LEASE, LEASE).await.unwrap();
        }
        listening.push((backend, channel));
    }
    nodes[0].all(Fate { back: Some(ms(10)), ..Fate::PROMPT });

    holder.release(&held, CLAIM).await.unwrap();

    sleep(TIMEOUT).await;
    woken.0.lock().unwrap().clone()
}

/// The contenders that were told to try at once.
#[derive(Default)]
struct Woken(Mutex<Vec<String>>);

impl Events for Woken {
    fn granted(&self, _key: &str, _owner: &str) {}

    fn next_in_line(&self, _key: &str, owner: &str, claim: Duration) {
        if claim.is_zero() {
            self.0.lock().unwrap().push(owner.to_owned());
        }
    }

    fn interrupted(&self) {}
}

#[tokio::test(start_paused = true)]
async fn a_contender_is_queued_on_the_nodes_of_the_holder_and_notified_once_they_are_free() {
    let nodes = nodes::<3>();
    let (quorum_a, held) = (quorum(&nodes), lock("k", "a"));
    let a = channel(&quorum_a).await;
    a.acquire(&held, LEASE).await.unwrap();
    let waiting = ["b", "c"].map(|owner| lock("k", owner));
    let contenders = [Contender::on(quorum(&nodes)).await, Contender::on(quorum(&nodes)).await];
    for (contender, lock) in contenders.iter().zip(&waiting) {
        let queued = contender.contend(lock).await;
        assert!(matches!(queued, Contended::Queued { remaining, .. } if remaining > LEASE / 2));
    }
    // The first node can no longer notify contenders.
    nodes[0].cut(true);
    a.release(&held, CLAIM).await.unwrap();
    for (contender, (lock, claim)) in
        contenders.iter().zip(waiting.iter().zip([Duration::ZERO, CLAIM]))
    {
        let [key, owner] = [&lock.key, &lock.owner].map(|text| text.as_ref().to_owned());
        contender.hears(crate::backend::contract::Heard::NextInLine { key, owner, claim }).await;
    }
    assert_eq!(contenders[0].contend(&waiting[0]).await, Contended::Granted);
}
