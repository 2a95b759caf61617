//! A differential test: the memory store and Redis give the same answers to random requests.

use super::*;
use crate::backend::memory::MemoryStore;
use crate::backend::{Renewal, Renewed};

#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Acquired(Acquired),
    Contended(Contended),
    Failed(StoreErrorKind),
    Holder(Option<Arc<str>>),
    Released(Released),
    Renewed(Vec<Renewed>),
    Value(Option<String>),
}

#[tokio::test]
async fn random_requests_have_the_same_answers_on_every_store() {
    let stores: Vec<Box<dyn TestStore>> = vec![
        Box::new(MemoryStore::new()),
        Box::new(server::RedisServer::start()),
        #[cfg(feature = "cluster")]
        Box::new(cluster::Visit::begin()),
    ];
    let mut contenders = Vec::new();
    for store in &stores {
        contenders.push(store.contender().await);
    }
    let mut dice = Dice(0x5eed);
    for step in 0..3_000 {
        let lock = lock(dice.pick(&["k", "{k}", "}k"]), dice.pick(&OWNERS));
        let action = dice.below(20);
        let mut replies = Vec::new();
        for (store, contender) in stores.iter().zip(&contenders) {
            replies.push(request(&**store, contender, &lock, action).await);
        }
        for other in &replies[1..] {
            assert_eq!(replies[0], *other, "step {step}: action {action} on {lock:?}");
        }
    }
    // Events for different keys may come from different nodes, so compare the order per key.
    let heard = |contender: &Contender| {
        let mut heard = contender.events();
        for event in &mut heard {
            // When a place ends depends on when each store got its requests.
            if let Heard::NextInLine { claim, .. } = event {
                *claim = Duration::ZERO;
            }
        }
        heard.sort_by_key(|event| match event {
            Heard::Granted { key, .. } | Heard::NextInLine { key, .. } => Some(key.clone()),
            Heard::Interrupted | Heard::Replaced { .. } => None,
        });
        heard
    };
    for other in &contenders[1..] {
        eventually("the same is heard", || heard(&contenders[0]) == heard(other)).await;
    }
}

/// A mix of exclusive, shared and limited owners.
const OWNERS: [&str; 8] = [
    "a",
    "b",
    "c",
    "d",
    "a/0000000000000000000000000000000a+0",
    "b/0000000000000000000000000000000b+0",
    "c/0000000000000000000000000000000c+2",
    "d/0000000000000000000000000000000d+3",
];

/// Hides which member of a group is reported. Stores report the member that expires last, and may
/// differ if two expire in the same millisecond.
fn one_of_several(owner: &Arc<str>) -> Arc<str> {
    if owner.contains('+') { "several".into() } else { Arc::clone(owner) }
}

async fn request(store: &dyn TestStore, contender: &Contender, lock: &Lock, action: u64) -> Reply {
    let channel = contender.channel();
    let failed = |error: crate::backend::StoreError| Reply::Failed(error.kind);
    match action {
        0..4 => match channel.acquire(lock, LEASE).await {
            Ok(Acquired::HeldBy(owner)) if owner != lock.owner => {
                Reply::Acquired(Acquired::HeldBy(one_of_several(&owner)))
            }
            outcome => outcome.map_or_else(failed, Reply::Acquired),
        },
        4..10 => match contender.try_contend(lock, KEEP).await {
            Ok(Contended::Queued { holder, ahead, .. }) => {
                let (holder, remaining) = (one_of_several(&holder), Duration::ZERO);
                Reply::Contended(Contended::Queued { holder, remaining, ahead })
            }
            outcome => outcome.map_or_else(failed, Reply::Contended),
        },
        10..15 => channel.release(lock, CLAIM).await.map_or_else(failed, Reply::Released),
        15..17 => {
            let renewal = Renewal::new(lock.clone(), LEASE);
            channel.renew(&[renewal]).await.map_or_else(failed, Reply::Renewed)
        }
        17 => {
            let holder = channel.inspect(&lock.key).await;
            holder.map_or_else(failed, |holder| {
                Reply::Holder(holder.map(|holder| one_of_several(&holder.owner)))
            })
        }
        18 => {
            // Simulate a write by another program. The next arm deletes the key.
            match lock.owner.as_ref() {
                "a" => store.put(&lock.key, "theirs", None),
                "b" => store.put_other_type(&lock.key),
                _ => store.put(&lock.key, "theirs", Some(LEASE)),
            }
            Reply::Value(None)
        }
        _ => {
            store.remove(&lock.key);
            Reply::Value(store.get(&lock.key))
        }
    }
}

/// A small deterministic random number generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }
}
