//! Many callers of one process at a shared or limited lock: one of them waits in the store, the
//! others in memory, and a place passes from one to the next.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockErrorKind, LockRequest};
use testkit::{
    CommandLog, Proxy, RedisServer, Store, eventually, on_every_store, patient, unique_key,
    woken_within,
};
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::common::{Inside, LONG, LockText, WOKEN, literal, ms, queued, queued_at};

const ALONE: LockOptions = LockOptions::new();
const SHARED: LockOptions = LockOptions::new().shared();

const fn limited(max_holders: u32) -> LockOptions {
    LockOptions::new().max_holders(max_holders)
}

on_every_store! {
    eight_processes_of_forty_tasks_have_eight_places_in_the_queue: groups,
    all_that_waited_come_in_with_one_turn_if_there_is_room: groups,
    callers_of_a_process_keep_their_order_whichever_kind_they_want: groups,
    callers_keep_their_order_after_many_before_them_gave_up: groups,
    readers_behind_a_writer_of_their_process_come_in_when_it_gives_up: groups,
    place_is_passed_on_until_the_turn_is_over_and_then_the_next_process_has_it: groups,
    writer_gets_in_between_the_readers_of_one_busy_process: groups,
    callers_that_come_together_fill_the_queue_up_to_max_waiters: groups,
}

/// Spawns a call whose body is `work`. Its lease and its wait outlast the test.
fn spawn<F: Future<Output = ()> + Send + 'static>(
    calls: &mut JoinSet<()>,
    request: LockRequest,
    work: impl FnOnce(String) -> F + Send + 'static,
) {
    let call = request.wait(LONG).lease(LONG).run(|held| work(held.owner().to_owned()));
    calls.spawn(async { call.await.unwrap() });
}

fn waiting_in(client: &LockClient) -> usize {
    client.held().waiting().iter().map(|wait| wait.callers()).sum()
}

async fn wait_in(client: &LockClient, callers: usize) {
    eventually(&format!("{callers} callers wait"), LONG, async || waiting_in(client) == callers)
        .await;
}

async fn eight_processes_of_forty_tasks_have_eight_places_in_the_queue(store: Store) {
    let (key, clients) = (unique_key("crowd"), [(); 8].map(|()| store.client()));
    let (inside, gate, mut calls) =
        (Inside::default(), Arc::new(Semaphore::new(0)), JoinSet::new());
    for client in clients.iter().cycle().take(320) {
        let (inside, gate) = (inside.clone(), Arc::clone(&gate));
        spawn(&mut calls, client.on(&key).options(limited(25)), |_| async move {
            let _visit = inside.enter();
            drop(gate.acquire().await.unwrap());
        });
    }
    let waiting = || clients.iter().map(waiting_in).sum::<usize>();
    eventually("the lock is full", LONG, async || (inside.now(), waiting()) == (25, 295)).await;
    let status = async || clients[0].inspect(literal(&key)).await.unwrap();
    eventually("each process queues", LONG, async || status().await.waiting().len() >= 8).await;

    let status = status().await;
    assert_eq!((status.holders().len(), status.waiting().len()), (25, 8));
    gate.add_permits(25);
    calls.join_all().await;
    assert_eq!((inside.total(), inside.most()), (320, 25));
}

/// A second writer is next in line, so whoever misses this turn waits for the others to leave.
async fn all_that_waited_come_in_with_one_turn_if_there_is_room(store: Store) {
    const CALLERS: usize = 150;
    let [client, writer, next_writer] = [(); 3].map(|()| store.client());
    for options in [SHARED, limited(1_000)] {
        let key = unique_key("together");
        let writing = writer.on(&key).lease(LONG).acquire().await.unwrap();
        let (together, mut calls) = (Arc::new(Barrier::new(CALLERS + 1)), JoinSet::new());
        for _ in 0..CALLERS {
            let together = Arc::clone(&together);
            spawn(&mut calls, client.on(&key).options(options.clone()), |_| async move {
                together.wait().await;
            });
        }
        wait_in(&client, CALLERS).await;
        queued(&store, &key, 1).await;
        spawn(&mut calls, next_writer.on(&key), |_| async {});
        queued(&store, &key, 2).await;

        writing.release().await.unwrap();

        woken_within(LONG / 2, together.wait()).await.expect("all are inside at once");
        calls.join_all().await;
    }
}

async fn callers_of_a_process_keep_their_order_whichever_kind_they_want(store: Store) {
    let (key, client, other) = (unique_key("order"), store.client(), store.client());
    let holder = other.on(&key).lease(LONG).acquire().await.unwrap();
    let kinds = [SHARED, SHARED, ALONE, limited(2), ALONE, ALONE, SHARED];
    let (order, mut calls) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for (number, options) in kinds.into_iter().enumerate() {
        let order = Arc::clone(&order);
        spawn(&mut calls, client.on(&key).options(options), move |_| async move {
            order.lock().unwrap().push(number);
        });
        wait_in(&client, number + 1).await;
    }

    holder.release().await.unwrap();

    calls.join_all().await;
    let mut order = order.lock().unwrap().clone();
    // The first two are inside together.
    order[..2].sort_unstable();
    assert_eq!(order, [0, 1, 2, 3, 4, 5, 6]);
}

/// The process loses three places in the store's queue, and keeps the fourth, which is not of the
/// kind that its first caller wants.
async fn callers_keep_their_order_after_many_before_them_gave_up(store: Store) {
    let (client, other) = (store.client(), store.client());
    for kinds in [[SHARED, ALONE], [ALONE, SHARED]] {
        let key = unique_key("overloaded");
        let holder = other.on(&key).lease(LONG).acquire().await.unwrap();
        let mut calls = Vec::new();
        for options in kinds.iter().cloned().cycle().take(6) {
            calls.push(tokio::spawn(client.on(&key).options(options).wait(LONG).acquire()));
            wait_in(&client, calls.len()).await;
        }
        let places = async || other.inspect(literal(&key)).await.unwrap().waiting().to_vec();
        let mut former = Vec::new();
        for call in calls.drain(..4) {
            let is_new = async || matches!(&places().await[..], [it] if !former.contains(it));
            eventually("the process has a new place", LONG, is_new).await;
            former = places().await;
            call.abort();
        }
        wait_in(&client, 2).await;

        holder.release().await.unwrap();

        for (call, options) in calls.into_iter().zip(kinds) {
            let guard = woken_within(LONG / 2, call).await.expect("it is next").unwrap().unwrap();
            // A reader remains one, though it may have been given the exclusive lock.
            let is_alone = guard.scope(async { client.holds(&literal(&key)) }).await.unwrap();
            assert_eq!(is_alone, options == ALONE);
        }
    }
}

async fn readers_behind_a_writer_of_their_process_come_in_when_it_gives_up(store: Store) {
    let (key, client) = (unique_key("gives-up"), store.client());
    let _reading = client.on(&key).options(SHARED).lease(LONG).acquire().await.unwrap();
    let mut calls = Vec::new();
    for options in [ALONE, SHARED, ALONE] {
        calls.push(tokio::spawn(client.on(&key).options(options).wait(LONG).acquire()));
        wait_in(&client, calls.len()).await;
    }
    queued(&store, &key, 1).await;

    calls[0].abort();

    drop(woken_within(WOKEN, &mut calls[1]).await.expect("it is next").unwrap().unwrap());
    calls[2].abort();
}

async fn place_is_passed_on_until_the_turn_is_over_and_then_the_next_process_has_it(store: Store) {
    let builder = |name| store.builder().instance(name).local_handoff(2, LONG).build().unwrap();
    let (key, clients, other) = (unique_key("turns"), ["one", "two"].map(builder), store.client());
    let take = || other.on(&key).options(limited(2)).lease(LONG).acquire();
    let (_stays, leaves) = (take().await.unwrap(), take().await.unwrap());
    let (owners, mut calls) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for (number, (client, callers)) in clients.iter().zip([6, 3]).enumerate() {
        for _ in 0..callers {
            let owners = Arc::clone(&owners);
            spawn(&mut calls, client.on(&key).options(limited(2)), |owner| async move {
                owners.lock().unwrap().push(owner);
            });
        }
        wait_in(client, callers).await;
        queued(&store, &key, number + 1).await;
    }

    leaves.release().await.unwrap();

    calls.join_all().await;
    let owners = owners.lock().unwrap();
    let turns: Vec<_> = owners.chunk_by(|a, b| a == b).map(|it| (&it[0][..3], it.len())).collect();
    assert_eq!(turns, [("one", 3), ("two", 3), ("one", 3)]);
}

async fn writer_gets_in_between_the_readers_of_one_busy_process(store: Store) {
    let (key, client, inside) = (unique_key("busy"), store.client(), Inside::default());
    let mut readers = JoinSet::new();
    for number in 0..16 {
        let (request, inside) = (client.on(&key).options(SHARED).wait(LONG), inside.clone());
        readers.spawn(async move {
            loop {
                let read = request.clone().run(|_| async {
                    let _visit = inside.enter();
                    sleep(ms(5 + number)).await;
                });
                read.await.unwrap();
            }
        });
    }
    for writer in [&client, &store.client()].repeat(3) {
        let reads = inside.total();
        eventually("they read", LONG, async || inside.total() > reads + 16).await;

        let alone = writer.on(&key).wait(LONG).run(|_| async { inside.now() });

        assert_eq!(alone.await.unwrap(), 0);
    }
    readers.shutdown().await;
}

async fn callers_that_come_together_fill_the_queue_up_to_max_waiters(store: Store) {
    let (key, client, other) = (unique_key("full"), store.client(), store.client());
    let holder = other.on(&key).lease(LONG).acquire().await.unwrap();
    let request = client.on(&key).options(SHARED).wait(LONG).max_waiters(3);
    let mut calls: JoinSet<_> = (0..8).map(|_| request.clone().run(|_| async {})).collect();

    for _ in 0..5 {
        let error = calls.join_next().await.unwrap().unwrap().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::QueueFull, "{error}");
    }

    holder.release().await.unwrap();
    assert!(calls.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn five_thousand_readers_come_in_together_each_with_an_entry_of_its_own() {
    let (client, mut readers) = (LockClient::in_memory(), JoinSet::new());
    let writing = client.on("report").acquire().await.unwrap();
    for _ in 0..5_000 {
        readers.spawn(client.on("report").options(SHARED).acquire());
    }
    wait_in(&client, 5_000).await;
    let start = Instant::now();

    writing.release().await.unwrap();

    let guards: Vec<_> = readers.join_all().await.into_iter().map(Result::unwrap).collect();
    assert_eq!(start.elapsed(), Duration::ZERO);
    let owners: std::collections::HashSet<_> = guards.iter().map(|guard| guard.owner()).collect();
    assert_eq!(owners.len(), 5_000);
}

/// The turns are those of bodies of 5 ms, but bounded by a number, which a busy machine keeps to.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_semaphore_takes_less_than_one_command_per_critical_section() {
    let server = RedisServer::start();
    let log = CommandLog::start(&server);
    let client = patient(server.url()).local_handoff(3, LONG).lease(LONG).build().unwrap();
    for (tasks, rounds) in [(16, 24), (64, 6)] {
        let (key, mark, mut calls) = (unique_key("three"), log.mark(), JoinSet::new());
        for _ in 0..tasks {
            let request = client.on(&key).options(limited(3)).wait(LONG);
            calls.spawn(async move {
                for _ in 0..rounds {
                    request.clone().run(|_| sleep(ms(2))).await.unwrap();
                }
            });
        }
        calls.join_all().await;

        let commands = log.since(mark).iter().filter(|command| command.contains(&key)).count();
        assert!(commands < tasks * rounds, "{commands} commands with {tasks} tasks");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_readers_ask_as_one_and_come_in_with_few_commands() {
    let server = RedisServer::start();
    let log = CommandLog::start(&server);
    let [client, writer] = ["reader", "writer"].map(|name| patient(server.url()).instance(name));
    let [client, writer] = [client, writer].map(|builder| builder.build().unwrap());
    // The lock is renewed first after the test.
    let request = |client: &LockClient| client.on("report").lease(100 * LONG).wait(LONG);
    let writing = request(&writer).acquire().await.unwrap();
    let readers: JoinSet<_> = (0..300).map(|_| request(&client).shared().acquire()).collect();
    wait_in(&client, 300).await;
    let sent = |mark| log.since(mark).iter().filter(|command| command.contains("reader/")).count();
    let (start, mark) = (Instant::now(), log.mark());

    sleep(ms(1_500)).await;
    writing.release().await.unwrap();
    let guards = readers.join_all().await;

    assert!(guards.iter().all(Result::is_ok));
    // One poll a second, five requests for 64 places each, and the same again to load the scripts.
    let (commands, polls) = (sent(mark), start.elapsed().as_secs() as usize + 2);
    assert!(commands <= polls + 10, "{commands} commands in {:?}", start.elapsed());
}

/// The process stays subscribed, so the store takes it for alive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_process_with_a_hundred_waiters_is_offered_one_place() {
    let server = RedisServer::shared();
    let (key, proxy) = (unique_key("frozen"), Proxy::start(server.address()));
    let frozen = patient(proxy.url()).build().unwrap();
    let other = patient(server.url()).build().unwrap();
    let request = |client: &LockClient| client.on(&key).options(limited(2)).lease(LONG).wait(LONG);
    let _stays = request(&other).acquire().await.unwrap();
    let leaves = request(&other).acquire().await.unwrap();
    let _waiters: JoinSet<_> = (0..100).map(|_| request(&frozen).acquire()).collect();
    wait_in(&frozen, 100).await;
    eventually("it queues", LONG, async || {
        !other.inspect(literal(&key)).await.unwrap().waiting().is_empty()
    })
    .await;
    proxy.stall();
    let next = patient(server.url()).build().unwrap();
    let waiter = tokio::spawn(request(&next).acquire());
    queued_at(&server, &key, 2).await;

    leaves.release().await.unwrap();

    // A claim for each waiter would take until their places expire, after 15 seconds.
    drop(woken_within(WOKEN, waiter).await.expect("one claim is outwaited").unwrap().unwrap());
}
