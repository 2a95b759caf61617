//! Many keys, threads and clients, keys and names of any text: what they cost, and that nothing is left.

use distlock::LockKey;
use redis::AsyncCommands;
use testkit::{CommandLog, RedisServer, eventually, patient, unique_key};
use tokio::time::Instant;

use super::{builder, owner};
use crate::common::{LONG, LockText, RENEWED, SOON, WOKEN, calls_wait, ms, queued_at, unpolled};

/// No lock has a thread of its own, and none is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_long_locked_functions_cost_one_thread_and_few_commands() {
    let server = RedisServer::start();
    let client = builder(&server).lease(RENEWED).build().unwrap();
    let keys: Vec<_> = (0..60).map(|_| unique_key("sixty")).collect();
    let calls: Vec<_> = keys
        .iter()
        .map(|key| tokio::spawn(client.on(key).strict().run(|_| tokio::time::sleep(2 * RENEWED))))
        .collect();
    eventually("all are held", SOON, async || {
        server.connection().await.exists::<_, usize>(&keys).await.unwrap() == 60
    })
    .await;
    let log = CommandLog::start(&server);
    let mark = log.mark();
    tokio::time::sleep(RENEWED).await;
    let renewals = log.since(mark).len();
    // Without batching there would be 180.
    assert!(renewals <= 60, "{renewals} commands for 60 locks in one lease");
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

/// The body goes from thread to thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn locked_function_that_changes_threads_releases_its_lock() {
    let server = RedisServer::shared();
    let client = patient(server.url()).build().unwrap();
    let key = unique_key("threads");
    let calls: Vec<_> = (0..4)
        .map(|_| {
            tokio::spawn(client.on(&key).strict().wait(LONG).run(|_| async {
                for step in 0..250 {
                    tokio::task::yield_now().await;
                    if step == 100 {
                        tokio::task::spawn_blocking(|| ()).await.unwrap();
                    }
                }
            }))
        })
        .collect();
    for call in calls {
        call.await.unwrap().unwrap();
    }
    // The contender that queued in the store for these calls may still be granted the lock, and
    // then releases it.
    eventually("nobody holds it", SOON, async || owner(&server, &key).await.is_none()).await;
}

#[tokio::test]
async fn keys_of_any_bytes_can_be_held_and_waited_for() {
    let server = RedisServer::shared();
    let clients = [builder(&server).build().unwrap(), builder(&server).build().unwrap()];
    for text in ["{tag}:x", "a}b{c", "{}", "}{", "sp ace\ttab\nline", "ключ:鍵", "x:\u{0}:y"] {
        let key = format!("{text}:{}", unique_key("bytes"));
        let guard = clients[0].lock(LockKey::literal(key.clone())).acquire().await.unwrap();
        let waiter = tokio::spawn(clients[1].on(&key).wait(LONG).acquire());
        calls_wait(&clients[1], &key, 1).await;
        guard.release().await.unwrap();
        let guard = waiter.await.unwrap().unwrap();
        assert_eq!(owner(&server, &key).await.as_deref(), Some(guard.owner()), "{key:?}");
        guard.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_clients_leave_no_connection_and_no_channel() {
    let server = RedisServer::start();
    let key = unique_key("baseline");
    let mut tasks = Vec::new();
    for _ in 0..8 {
        let request = builder(&server).build().unwrap().on(&key).wait(LONG);
        tasks.push(tokio::spawn(request.run(|_| tokio::time::sleep(ms(2)))));
    }
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    let mut connection = server.connection().await;
    eventually("only our own connection is left", SOON, async || {
        let info: String =
            redis::cmd("CLIENT").arg("LIST").query_async(&mut connection).await.unwrap();
        let channels: Vec<String> =
            redis::cmd("PUBSUB").arg("CHANNELS").query_async(&mut connection).await.unwrap();
        info.lines().count() == 1 && channels.is_empty()
    })
    .await;
    let keys: Vec<String> = connection.keys("*").await.unwrap();
    assert_eq!(keys, [""; 0]);
}

/// Many keys, one client: a handful of connections, and nothing left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_keys_cost_three_connections_and_leave_nothing() {
    let server = RedisServer::start();
    let [client, other] = [builder(&server).build().unwrap(), builder(&server).build().unwrap()];
    let keys: Vec<_> = (0..200).map(|_| unique_key("key")).collect();
    let mut guards = Vec::new();
    for key in &keys {
        guards.push(other.on(key).lease(LONG).acquire().await.unwrap());
    }
    let waiters: Vec<_> = keys
        .iter()
        .flat_map(|key| [key, key])
        .map(|key| tokio::spawn(client.on(key).wait(LONG).run(|_| async {})))
        .collect();
    queued_at(&server, &keys[199], 1).await;
    let mut connection = server.connection().await;
    // After a slow reply a client probes the server on another connection, which ends by itself.
    eventually("a handful of connections serve all waiters", SOON, async || {
        let list: String =
            redis::cmd("CLIENT").arg("LIST").query_async(&mut connection).await.unwrap();
        list.lines().count() <= 7
    })
    .await;
    drop(guards);
    for waiter in waiters {
        waiter.await.unwrap().unwrap();
    }
    eventually("no key is left", SOON, async || {
        connection.keys::<_, Vec<String>>("*").await.unwrap().is_empty()
    })
    .await;
}

/// The operator chooses the instance name, so wake-up messages must work with any name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_of_any_name_is_woken_or_refused_at_the_start() {
    let server = RedisServer::shared();
    for name in ["pod/a b", "ключ", "a%b\"c", "two\nlines", "tab\there", "\u{0}"] {
        let Ok(client) = patient(server.url()).__poll_interval(LONG).instance(name).build() else {
            assert!(name.contains(char::is_control), "{name:?} can be used");
            continue;
        };
        let key = unique_key("instance");
        let guard = unpolled(patient(server.url())).on(&key).acquire().await.unwrap();
        let waiter = tokio::spawn(client.on(&key).wait(LONG).acquire());
        queued_at(&server, &key, 1).await;
        let start = Instant::now();
        guard.release().await.unwrap();
        let guard = waiter.await.unwrap().unwrap();
        assert!(start.elapsed() < WOKEN, "{name:?}: {:?}", start.elapsed());
        assert!(guard.owner().starts_with(&format!("{name}/")));
        guard.release().await.unwrap();
    }
}
