//! One judgement of each lock: who is stuck, who only rests, and the true figures.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::survey::{Count, LockReport, LockState, Order};
use distlock::testing::MemoryStore;
use distlock::{LockClient, lock_key};
use testkit::{
    Cluster, Proxy, RedisServer, Store, eventually, on_every_store, patient, unique_key,
};
use tokio::time::{Instant, sleep};

use crate::common::{LONG, LockText, literal, ms};

const HALF_AN_HOUR: Duration = Duration::from_mins(30);

on_every_store! {
    lock_whose_work_is_done_is_resting: admin min_hold,
    holders_of_a_read_lock_rest_one_by_one: admin groups min_hold,
    lock_on_its_way_to_another_process_is_detached: admin detach,
    own_hold_is_never_doubted_while_the_store_has_it,
    own_read_locks_are_never_doubted_while_the_store_has_them: groups,
}

async fn connected(url: &str, name: &str) -> LockClient {
    let builder = patient(url).instance(name).lease(HALF_AN_HOUR).wait(HALF_AN_HOUR);
    builder.connect().await.unwrap()
}

async fn diagnose(client: &LockClient, key: &str) -> LockReport {
    client.diagnose(literal(key), Duration::ZERO).await.unwrap()
}

async fn own_hold_is_never_doubted_while_the_store_has_it(store: Store) {
    let (key, client) = (unique_key("own"), store.client());
    let _held = client.on(&key).lease(LONG).acquire().await.unwrap();

    let report = client.diagnose(literal(&key), ms(2000)).await.unwrap();

    assert!(report.state == LockState::Held && report.holders.len() == 1, "{report:?}");
}

async fn own_read_locks_are_never_doubted_while_the_store_has_them(store: Store) {
    let (key, clients) = (unique_key("own"), [store.client(), store.client()]);
    let read = |at: usize| clients[at].on(&key).shared().lease(LONG).acquire();
    let _held = (read(0).await.unwrap(), read(1).await.unwrap());

    for client in &clients {
        let report = client.diagnose(literal(&key), ms(2000)).await.unwrap();

        assert_eq!(report.state, LockState::Held, "{report:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_fell_silent_before_anybody_looked_comes_first_with_all_its_callers() {
    let server = RedisServer::start();
    let (url, proxy) = (server.url(), Proxy::start(server.address()));
    let (frozen, healthy) =
        (connected(&proxy.url(), "frozen").await, connected(&url, "well").await);
    let (id, begun_at) = (1, Instant::now());
    let _healthy = healthy.lock(lock_key!("a:<id>")).acquire().await.unwrap();
    let _stuck = frozen.on("z").acquire().await.unwrap();
    proxy.stall();
    for (name, callers) in [("web-1", 8), ("web-2", 4)] {
        let client = connected(&url, name).await;
        (0..callers).for_each(|_| drop(tokio::spawn(client.on("z").acquire())));
    }
    let viewer = connected(&url, "viewer").await;
    let is_queued = async || viewer.inspect(literal("z")).await.unwrap().waiting().len() == 2;
    eventually("both processes queue", LONG, is_queued).await;

    let mut overview = viewer.survey("").once().await.unwrap();

    let [stuck, well] = &overview.locks[..] else { panic!("{overview:?}") };
    assert_eq!((&*stuck.key, stuck.state), ("z", LockState::Silent));
    assert_eq!((stuck.callers, stuck.age()), (Count::Exactly(12), None), "{stuck:?}");
    let mut waiters: Vec<_> = stuck.waiters.iter().map(|it| (&*it.instance, it.callers)).collect();
    waiters.sort_by_key(|(name, _)| *name);
    assert_eq!(waiters, [("web-1", Count::Exactly(8)), ("web-2", Count::Exactly(4))]);
    assert!(stuck.longest_wait().unwrap() >= ms(1000), "{stuck:?}");
    assert_eq!((well.state, well.name.as_deref()), (LockState::Held, Some("a:<id>")));
    assert!((ms(1000)..begun_at.elapsed() + ms(5000)).contains(&well.age().unwrap()), "{well:?}");
    for order in [Order::Oldest, Order::LeastLeft, Order::MostWaiters] {
        overview.sort(order);
        assert_eq!(overview.locks[0].key, "z", "{order:?}");
    }

    let monitor = viewer.survey("").follow();
    let is_first = |state| monitor.overview().locks.first().is_some_and(|it| it.state == state);
    eventually("a monitor finds it too", LONG, async || is_first(LockState::Silent)).await;
    proxy.heal();
    let is_back = async || is_first(LockState::Held) || is_first(LockState::LongWait);
    eventually("it answers again", LONG, is_back).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_in_a_redis_cluster_answers_before_it_has_sent_anything() {
    let cluster = Cluster::start();
    let (holder, viewer) =
        (connected(&cluster.url(), "holder").await, connected(&cluster.url(), "viewer").await);
    let guard = holder.on("alive").acquire().await.unwrap();
    // Its process has no such hold, and says nothing of that key.
    let dead = cluster.key_at(0, "dead");
    cluster.server(0).run::<()>(&["SET", &dead, guard.owner(), "PX", "1800000"]);

    let (alive, dead) = (diagnose(&viewer, "alive").await, diagnose(&viewer, &dead).await);

    assert!(alive.state == LockState::Held && alive.age().is_some(), "{alive:?}");
    assert_eq!(dead.state, LockState::Silent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_that_cannot_answer_is_never_called_silent() {
    let server = RedisServer::start();
    let earlier_release = "web:1/9123456789abcdef9123456789abcdef";
    server.run::<()>(&["SET", "old", earlier_release, "PX", "1800000"]);
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all", "-subscribe"]);
    let deaf = connected(&format!("redis://app:pw@{}/", server.address()), "deaf").await;
    let _guard = deaf.on("deaf").acquire().await.unwrap();

    let overview = connected(&server.url(), "viewer").await.survey("").once().await.unwrap();

    let seen: Vec<_> = overview.locks.iter().map(|lock| (lock.state, lock.age())).collect();
    assert_eq!(seen, [(LockState::Held, None); 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_is_not_called_silent_because_the_memory_of_redis_is_full() {
    let server = RedisServer::start();
    let url = server.url();
    let (holder, viewer) = (connected(&url, "holder").await, connected(&url, "viewer").await);
    let _guard = holder.on("full").acquire().await.unwrap();
    server.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);

    assert_eq!(diagnose(&viewer, "full").await.state, LockState::Held);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_with_a_long_lease_answers_again_after_an_outage_without_waiting_for_a_renewal() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let holder = connected(&proxy.url(), "holder").await;
    // A renewal that fails is tried again after half an hour.
    let _guard = holder.on("long").lease(50 * HALF_AN_HOUR).acquire().await.unwrap();
    proxy.refuse();
    proxy.cut();
    let has_failed = async || holder.stats().locks.iter().any(|lock| lock.failed_renewals > 0);
    eventually("a renewal fails", LONG, has_failed).await;

    proxy.heal();

    let viewer = connected(&server.url(), "viewer").await;
    let is_well = async || {
        let lock = diagnose(&viewer, "long").await;
        lock.state == LockState::Held && lock.age().is_some()
    };
    eventually("it answers", LONG, is_well).await;
}

#[tokio::test(start_paused = true)]
async fn standing_by_for_the_leader_is_no_long_wait() {
    let store = MemoryStore::new();
    let client = || LockClient::builder().memory_store(store.clone()).build().unwrap();
    let (_leading, standby) = (client().on("leader").acquire().await.unwrap(), client());
    let election = standby.leader(literal("leader")).run(|_| std::future::pending::<()>());

    let lock = tokio::select! {
        ended = election => panic!("{ended:?}"),
        lock = async { sleep(LONG).await; diagnose(&standby, "leader").await } => lock,
    };

    assert!(lock.state == LockState::Held && lock.waiters[0].stands_by, "{lock:?}");
}

#[tokio::test]
async fn read_only_client_looks_and_changes_nothing() {
    let store = MemoryStore::new();
    let builder = || LockClient::builder().memory_store(store.clone());
    let (holder, viewer) = (builder().build().unwrap(), builder().read_only().build().unwrap());
    let detached = holder.on("a").acquire().await.unwrap().detach(LONG).await.unwrap();

    for error in [
        viewer.on("b").acquire().await.unwrap_err(),
        viewer.attach(&detached).await.unwrap_err(),
        viewer.force_unlock(literal("a")).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("read_only()"), "{error}");
    }
    assert_eq!(diagnose(&viewer, "a").await.state, LockState::Detached);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn displayed_times_stop_while_the_store_is_unavailable() {
    let server = RedisServer::start();
    let _guard = connected(&server.url(), "holder").await.on("a").acquire().await.unwrap();
    let monitor = connected(&server.url(), "viewer").await.survey("").follow();
    let has_age = async || monitor.overview().locks.first().is_some_and(|it| it.age().is_some());
    eventually("it is known", LONG, has_age).await;

    server.kill();

    let is_stale_for = |time| monitor.overview().trouble.is_some_and(|it| it.stale_for >= time);
    eventually("it is stale", LONG, async || is_stale_for(ms(500))).await;
    let before = monitor.overview();
    let later = before.trouble.as_ref().unwrap().stale_for + ms(1500);
    eventually("time passes", LONG, async || is_stale_for(later)).await;
    let figures = |lock: &LockReport| (lock.state, lock.age(), lock.remaining());
    assert_eq!(figures(&monitor.overview().locks[0]), figures(&before.locks[0]));
}

#[tokio::test(start_paused = true)]
async fn hold_far_longer_than_usual_and_a_long_wait_are_problems() {
    let client = LockClient::in_memory();
    let lock = |id: u32| client.lock(lock_key!("order:<id>"));
    for id in 0..10 {
        lock(id).run(async |_| sleep(ms(100)).await).await.unwrap();
    }
    let _guards = [lock(1).acquire().await.unwrap(), client.on("backup").acquire().await.unwrap()];
    let _waiter = tokio::spawn(client.on("backup").wait(HALF_AN_HOUR).acquire());
    assert_eq!(client.survey("").once().await.unwrap().problems(), 0);

    sleep(Duration::from_secs(40)).await;

    let locks = client.survey("").once().await.unwrap().locks;
    let seen: Vec<_> = locks.iter().map(|lock| (&*lock.key, lock.state)).collect();
    assert_eq!(seen, [("order:1", LockState::LongHold), ("backup", LockState::LongWait)]);
    let explanation = locks[0].explanation.as_deref().unwrap();
    assert!(explanation.contains("for 40 s, and 10"), "{explanation}");
}

#[tokio::test(start_paused = true)]
async fn store_without_a_roll_call_shows_overdue_renewals_and_invents_no_figures() {
    let store = MemoryStore::new();
    let client = || LockClient::builder().memory_store(store.clone()).build().unwrap();
    let (holder, waiter, lease) = (client(), client(), Duration::from_secs(20));
    let _guards = [
        holder.on("renewed").lease(lease).acquire().await.unwrap(),
        holder.on("unrenewed").lease(lease).max_hold(lease).acquire().await.unwrap(),
        holder.on("within min_hold").lease(lease / 9).min_hold(lease).acquire().await.unwrap(),
    ];
    (0..3).for_each(|_| drop(tokio::spawn(waiter.on("renewed").wait(HALF_AN_HOUR).acquire())));

    let locks = client().survey("").observe(lease * 3 / 4).once().await.unwrap().locks;

    let seen: Vec<_> = locks.iter().map(|it| (&*it.key, it.state, it.age(), it.callers)).collect();
    assert_eq!(
        seen,
        [
            ("unrenewed", LockState::NotRenewed, None, Count::Exactly(0)),
            ("renewed", LockState::Held, None, Count::AtLeast(1)),
            ("within min_hold", LockState::Held, None, Count::Exactly(0)),
        ]
    );
}

async fn lock_whose_work_is_done_is_resting(store: Store) {
    let (key, client, viewer) = (unique_key("resting"), store.client(), store.client());
    let guard = client.on(&key).min_hold(HALF_AN_HOUR).acquire().await.unwrap();
    assert_eq!(diagnose(&viewer, &key).await.state, LockState::Held);

    guard.release().await.unwrap();

    let lock = diagnose(&viewer, &key).await;
    assert_eq!(lock.state, LockState::Resting);
    assert!((HALF_AN_HOUR - LONG..HALF_AN_HOUR + LONG).contains(&lock.remaining()), "{lock:?}");
    assert_eq!(lock.holders[0].holder.owner().instance(), Some(client.instance()));
    assert_eq!(diagnose(&client, &key).await.state, LockState::Resting);
}

async fn holders_of_a_read_lock_rest_one_by_one(store: Store) {
    let (key, client) = (unique_key("some_rest"), store.client());
    let options = LockOptions::new().max_holders(3).min_hold(HALF_AN_HOUR);
    let done = client.on(&key).options(options.clone()).acquire().await.unwrap();
    let _working = client.on(&key).options(options).acquire().await.unwrap();

    done.release().await.unwrap();

    let lock = diagnose(&client, &key).await;
    let states: Vec<_> = lock.holders.iter().map(|holder| holder.state).collect();
    assert_eq!(
        (lock.state, &*states),
        (LockState::Held, &[LockState::Held, LockState::Resting][..])
    );
}

async fn lock_on_its_way_to_another_process_is_detached(store: Store) {
    let (key, client, worker) = (unique_key("detached"), store.client(), store.client());
    let guard = client.on(&key).acquire().await.unwrap();

    let detached = guard.detach(HALF_AN_HOUR).await.unwrap();
    assert_eq!(diagnose(&worker, &key).await.state, LockState::Detached);

    let guard = worker.attach(&detached).await.unwrap();
    assert_eq!(diagnose(&client, &key).await.state, LockState::Held);

    guard.put_back(&detached, HALF_AN_HOUR).await.unwrap();
    assert_eq!(diagnose(&client, &key).await.state, LockState::Detached);
}
