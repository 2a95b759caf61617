//! Routing of requests to nodes, release notifications, and lost replies.

use std::time::Instant;

use distlock::LockClient;
use testkit::scripts::{CONTEND, RELEASE, RENEW, call_of};
use testkit::{Cluster, Plan, Proxy, Witness, acquire_command, eventually, patient, unique_key};
use tokio::task::JoinSet;

use super::client;
use crate::common::{LONG, LockText, SOON, WOKEN, calls_wait, ms, unpolled};
use crate::programs::processes::{Play, assert_no_overlap};

/// Runs processes with several tasks each, on a key of every primary.
#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
fn lock_passes_between_processes() {
    let cluster = Cluster::shared();
    let play = |node| {
        let (witness, key) = (Witness::start(), cluster.key_at(node, "processes"));
        let processes = [(); 2].map(|()| Play::busy(&key).start_at(cluster.url(), &witness));
        (witness, key, processes)
    };
    for (witness, key, processes) in [0, 1, 2].map(play) {
        for mut process in processes {
            assert!(process.wait(2 * LONG));
        }
        let seen = witness.testimony();
        assert_no_overlap(&seen);
        assert_eq!((seen.bodies, seen.completed), (200, 200));
        assert_eq!(cluster.get(&key), None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lock_passes_between_clients_by_messages_of_a_shard() {
    let cluster = Cluster::start();
    let key = unique_key("shard");
    let (first, second) = (unpolled(patient(cluster.url())), unpolled(patient(cluster.url())));
    let guard = first.on(&key).acquire().await.unwrap();
    let waiting = tokio::spawn({
        let (second, key) = (second.clone(), key.clone());
        async move { second.on(&key).wait(LONG).acquire().await.unwrap() }
    });
    let queue = format!("distlock:{{{key}}}:queue");
    eventually("it waits", SOON, async || cluster.run::<u64>(&["ZCARD", &queue]) == 1).await;
    let published = cluster.calls_of("publish");
    let start = Instant::now();

    guard.release().await.unwrap();
    let guard = waiting.await.unwrap();

    assert!(start.elapsed() < WOKEN, "no timer is that early: {:?}", start.elapsed());
    assert_eq!(cluster.get(&key).as_deref(), Some(guard.owner()));
    assert!(cluster.calls_of("spublish") > 0);
    assert_eq!(cluster.calls_of("publish"), published);
    guard.release().await.unwrap();
    assert_eq!(cluster.get(&key), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn user_without_shard_channels_hears_by_ordinary_ones() {
    let cluster = Cluster::start();
    for server in cluster.primaries() {
        let mut connection = server.connection().await;
        let rules = ["SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-ssubscribe"];
        redis::cmd("ACL").arg(&rules).exec_async(&mut connection).await.unwrap();
    }
    let url = cluster.url().replace("://", "://app:secret@");
    let client = || unpolled(patient(&url));
    let key = unique_key("ordinary");
    let guard = client().on(&key).acquire().await.unwrap();
    let waiting = tokio::spawn({
        let (client, key) = (client(), key.clone());
        async move { client.on(&key).wait(LONG).acquire().await.unwrap() }
    });
    let queue = format!("distlock:{{{key}}}:queue");
    eventually("it waits", SOON, async || cluster.run::<u64>(&["ZCARD", &queue]) == 1).await;
    let published = cluster.calls_of("spublish");
    let start = Instant::now();

    guard.release().await.unwrap();
    let guard = waiting.await.unwrap();

    assert!(start.elapsed() < WOKEN, "no timer is that early: {:?}", start.elapsed());
    guard.release().await.unwrap();
    assert!(cluster.calls_of("publish") > 0);
    assert_eq!(cluster.calls_of("spublish"), published);
}

/// A lock and its side keys share a slot, whatever bytes the key has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn keys_of_any_bytes_lock_wait_and_release() {
    let cluster = Cluster::shared();
    let (first, second) = (client(&cluster), client(&cluster));
    for key in ["{a}b", "a}b", "a{b", "}{", "{}x", "{}{x}", "stock:7", "é\n🔒", "\0", "}"] {
        let key = format!("{}{key}", unique_key("bytes"));
        let guard = first.on(&key).fencing().acquire().await.unwrap();
        let (waited, released) = tokio::join!(second.on(&key).wait(ms(20_000)).acquire(), async {
            calls_wait(&second, &key, 1).await;
            guard.release().await
        });
        released.unwrap();
        waited.unwrap().release().await.unwrap();
        eventually("it is free", SOON, async || cluster.get(&key).is_none()).await;
    }
}

/// Renewals are batched per node, not per slot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn thousand_locks_are_renewed_with_few_commands() {
    let cluster = Cluster::start();
    let client = patient(cluster.url()).lease(ms(9_000)).connect_timeout(LONG);
    let client = client.build().unwrap();
    let mut calls = JoinSet::new();
    for _ in 0..1_000 {
        let (client, key) = (client.clone(), unique_key("thousand"));
        calls.spawn(async move { client.on(&key).wait(LONG).acquire().await.unwrap() });
    }
    let guards = calls.join_all().await;
    let calls = |command: &'static str| cluster.calls_of(command);
    let scripts_before = calls("evalsha") + calls("eval");
    let renewals_before = calls("pexpire");

    eventually("all are renewed", ms(9_000), async || calls("pexpire") >= renewals_before + 1_000)
        .await;

    let scripts = calls("evalsha") + calls("eval") - scripts_before;
    // The count depends on how many distinct moments have renewals due.
    assert!(scripts <= 500, "{scripts} scripts for a thousand renewals");
    assert!(guards.iter().all(|guard| !guard.is_lost()));
    for guard in guards {
        drop(guard);
    }
    client.shutdown(SOON).await.unwrap();
}

/// Loses the reply of each kind of request once. The router must not resend the request; the client
/// discovers its effect, and leaves nothing behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn lost_replies_do_no_harm() {
    let cluster = Cluster::planned(Plan { proxies: true, ..Plan::default() });
    let lose: [fn(&Proxy, &str); 2] = [Proxy::drop_next_reply, Proxy::cut_at_next_reply];
    for lose in lose {
        for step in ["acquire", "enqueue", "confirm", "renew", "release"] {
            lose_a_reply(&cluster, step, lose).await;
        }
    }
}

async fn lose_a_reply(cluster: &Cluster, step: &str, lose: fn(&Proxy, &str)) {
    let key = cluster.key_at(0, step);
    let proxy = cluster.proxy(0);
    let build = |lease| {
        let client = LockClient::builder().url(cluster.url()).response_timeout(ms(400));
        client.lease(lease).wait(ms(10_000)).build().unwrap()
    };
    let client = build(ms(3_000));
    // Open all connections first.
    client.on(&cluster.key_at(0, "warm")).acquire().await.unwrap().release().await.unwrap();
    let [contend, renew, release] = [CONTEND, RENEW, RELEASE].map(call_of);
    let sent = |command: &str| {
        let requests = proxy.requests();
        let ours = requests
            .iter()
            .filter(|request| request.starts_with(command) && request.contains(&key));
        ours.count()
    };
    let guard = match step {
        "acquire" => {
            lose(proxy, acquire_command());
            let guard = client.on(&key).acquire().await.unwrap();
            assert_eq!(
                sent(acquire_command()),
                1,
                "its owner was found, and it was not said again"
            );
            guard
        }
        "enqueue" | "confirm" => {
            let holder = build(ms(3_000)).on(&key).acquire().await.unwrap();
            lose(proxy, if step == "enqueue" { &contend } else { &renew });
            let waiting = tokio::spawn({
                let (client, key) = (client.clone(), key.clone());
                async move { client.on(&key).acquire().await.unwrap() }
            });
            let queue = format!("distlock:{{{key}}}:queue");
            eventually("it waits", SOON, async || cluster.run::<u64>(&["ZCARD", &queue]) == 1)
                .await;
            if step == "enqueue" {
                eventually("it asks again", SOON, async || sent(&contend) >= 2).await;
                assert_eq!(cluster.run::<u64>(&["ZCARD", &queue]), 1, "one place");
            }
            holder.release().await.unwrap();
            waiting.await.unwrap()
        }
        "renew" => {
            let guard = client.on(&key).acquire().await.unwrap();
            lose(proxy, &renew);
            eventually("it is renewed again", SOON, async || sent(&renew) >= 2).await;
            guard
        }
        _ => {
            let guard = client.on(&key).acquire().await.unwrap();
            // With the key, since the client of an earlier step may still repeat its release.
            lose(proxy, &format!("{release} 3 {key}"));
            guard
        }
    };
    assert!(!guard.is_lost(), "{step}");
    assert_eq!(cluster.get(&key).as_deref(), Some(guard.owner()), "{step}");
    drop(guard);
    eventually("it is free", SOON, async || cluster.get(&key).is_none()).await;
    // A late request would have arrived by now, and its keys would stay for a lease.
    client.shutdown(ms(3_000)).await.unwrap();
    for side in ["queue", "waiters"] {
        let side = format!("distlock:{{{key}}}:{side}");
        assert_eq!(cluster.run::<u64>(&["EXISTS", &side]), 0, "{step}: {side}");
    }
    assert_eq!(cluster.get(&key), None, "{step}");
}
