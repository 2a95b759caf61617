//! A connection that is subscribed carries no lock request, so a damaged message grants no lock.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use distlock::LockClient;
use futures_util::future::join_all;
use redis::{Value, from_redis_value_ref};
use testkit::{Imitation, RedisServer, patient, unique_key};

use super::{Setup, has_subscribers};
use crate::common::{ANSWERED, Inside, LONG, LockText, RENEWED, calls_wait, ms, queued_at, renews};

on_every_setup!(subscribed_connection_carries_no_lock_request);

async fn subscribed_connection_carries_no_lock_request(scheme: &str) {
    // With these settings, the slow log has every command, with the address of its connection.
    let log_all = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "100000"];
    let setup = Setup::start(scheme, &log_all).await;
    let [first, second] = [(); 2].map(|()| patient(&setup.url).wait(LONG).build().unwrap());

    let guard = first.on("stock").lease(RENEWED).acquire().await.unwrap();
    let waiter = tokio::spawn(second.on("stock").run(async |_| ()));
    calls_wait(&second, "stock", 1).await;
    renews(&first, 1).await;
    drop(guard);
    waiter.await.unwrap().unwrap();

    for server in &setup.servers {
        has_subscribers(server, 2).await;
        let mut subscribed = HashSet::new();
        for entry in server.run::<Vec<Vec<Value>>>(&["SLOWLOG", "GET", "100000"]).iter().rev() {
            let words: Vec<String> = from_redis_value_ref(&entry[3]).unwrap();
            let address: String = from_redis_value_ref(&entry[4]).unwrap();
            if words[0].ends_with("SUBSCRIBE") {
                subscribed.insert(address);
            } else {
                assert!(!subscribed.contains(&address), "a subscriber sent {words:?}");
            }
        }
        assert!(subscribed.len() >= 2, "{subscribed:?}");
    }
}

/// What a faulty server does to a frame on a subscribed connection.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// This reply comes before the frame, although no request is due for it.
    Stray(&'static str),
    /// A message lacks an element, so it swallows the next frame.
    Torn,
    /// A message is an array instead of a push, as on Kvrocks.
    Unmarked,
}

impl Damage {
    /// The damaged frame. `None` if this damage is only for messages, and the frame is not one.
    fn apply(self, frame: &str) -> Option<String> {
        let message = frame.strip_prefix(">3").filter(|it| it.starts_with("\r\n$7\r\nmessage"));
        match self {
            Self::Stray(reply) => Some(format!("{reply}\r\n{frame}")),
            Self::Torn => message.map(|rest| format!(">4{rest}")),
            Self::Unmarked => message.map(|rest| format!("*3{rest}")),
        }
    }
}

#[tokio::test]
async fn no_damaged_frame_on_a_subscribed_connection_grants_a_held_lock() {
    let server = RedisServer::start();
    // The stray replies mean "granted" to a waiter, "free" to an acquire, and "renewed".
    let strays = [":1", "_", "*1\r\n:1"].map(Damage::Stray);
    let damages = strays.into_iter().chain([Damage::Torn, Damage::Unmarked]);

    let trials = join_all(damages.map(|damage| try_each_position(&server, damage))).await.concat();

    let overlaps: Vec<_> = trials.iter().filter(|(_, holders)| *holders > 1).collect();
    println!("{} of {} trials had two holders", overlaps.len(), trials.len());
    assert!(overlaps.is_empty(), "{overlaps:?}");
}

/// Damages the first frame in one trial, the second in the next, and so on. Returns the name of each
/// trial, and the most holders that a lock had in it.
async fn try_each_position(server: &RedisServer, damage: Damage) -> Vec<(String, usize)> {
    let mut trials = Vec::new();
    loop {
        let (position, frames) = (trials.len(), Arc::new(AtomicUsize::new(0)));
        let seen = Arc::clone(&frames);
        let faulty = Imitation::of_subscribed_connections(server.address(), move |frame| {
            let damaged = damage.apply(&frame);
            damaged.filter(|_| seen.fetch_add(1, Ordering::SeqCst) == position).unwrap_or(frame)
        });
        let holders = most_holders_in_hand_overs(server, &faulty.url()).await;
        if frames.load(Ordering::SeqCst) <= position {
            assert!(position > 0 && holders == 1, "{damage:?} at {position}: {holders} holders");
            return trials;
        }
        trials.push((format!("{damage:?} at {position}"), holders));
    }
}

#[tokio::test]
#[ignore = "for servers that tear messages: .ci/run all_servers"]
async fn waiter_gets_only_the_released_key_with_eight_io_threads() {
    let server = RedisServer::with_arguments(&["--io-threads", "8"]);
    for trial in 0..60 {
        assert_eq!(most_holders_in_hand_overs(&server, &server.url()).await, 1, "trial {trial}");
    }
}

/// A `LockClient` of `url` waits for three keys, which their holder releases in the opposite order.
/// Returns the most holders that one of the keys had.
async fn most_holders_in_hand_overs(server: &RedisServer, url: &str) -> usize {
    let holder = patient(server.url()).lease(LONG).wait(LONG).build().unwrap();
    // With these limits, a trial soon gets over a lost message or reply.
    let builder = LockClient::builder().url(url).__poll_interval(ms(300)).wait(LONG);
    let locks = builder.connect_timeout(ANSWERED).response_timeout(ANSWERED).build().unwrap();
    let mut waits = Vec::new();
    for _ in 0..3 {
        let (key, inside) = (unique_key("damage"), Inside::default());
        let held = (holder.on(&key).acquire().await.unwrap(), inside.enter());
        let witness = inside.clone();
        let mut waiter = tokio::spawn(locks.on(&key).run(async move |_| drop(witness.enter())));
        tokio::select! {
            () = queued_at(server, &key, 1) => waits.push((held, waiter, inside)),
            entered = &mut waiter => {
                entered.unwrap().unwrap();
                return inside.most();
            }
        }
    }
    let mut most = 0;
    for ((guard, visit), waiter, inside) in waits.into_iter().rev() {
        drop(visit);
        guard.release().await.unwrap();
        waiter.await.unwrap().unwrap();
        most = most.max(inside.most());
    }
    most
}
