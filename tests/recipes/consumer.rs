//! The consumer of a Redis stream loses no message, whatever happens to its process, its work or Redis.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use distlock::LockClient;
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, Value};
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use testkit::{Data, Orders, Process, RedisServer, patient, woken_within};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::instance::{LONG, default_connection, redis_connection, until};
use crate::printed::consumer::{Fields, Outcome, consume};

#[tokio::test]
async fn messages_of_a_killed_holder_take_effect() {
    survives(Signal::KILL).await;
}

#[tokio::test]
async fn messages_that_wait_at_a_shutdown_take_effect() {
    survives(Signal::TERM).await;
}

#[tokio::test]
async fn bad_messages_stay_pending_and_do_not_block_the_others() {
    let server = RedisServer::start();
    create_group(&server);
    let mut redis = server.connection().await;
    for _ in 0..6 {
        for field in [("other", &b"1"[..]), ("account", b""), ("account", b"\xff")] {
            let mut add = redis::cmd("XADD");
            add.arg(&["events", "*"]).arg(field).exec_async(&mut redis).await.unwrap();
        }
    }
    let id = send(&server, "fails-once");

    let _worker = start(&server, "healthy");

    until("the good message is done", async || done(&server).contains(&id)).await;
    until("only the bad ones are pending", async || pending(&server) == 18).await;
    assert_eq!(done(&server), [id].into());
}

#[tokio::test]
async fn group_gets_earlier_messages_and_leaves_them_to_other_groups() {
    let server = RedisServer::start();
    let id = send(&server, "1");
    server.run::<()>(&["XGROUP", "CREATE", "events", "audit", "0"]);

    let _worker = start(&server, "healthy");

    until("it is done", async || done(&server).contains(&id) && pending(&server) == 0).await;
    let read = ["XREADGROUP", "GROUP", "audit", "a", "STREAMS", "events", ">"];
    assert_ne!(server.run::<Value>(&read), Value::Nil);
}

#[tokio::test]
async fn message_that_panics_stays_pending_and_does_not_end_the_process() {
    let server = RedisServer::start();
    create_group(&server);
    send(&server, "panics");
    let sent: BTreeSet<_> = (0..9).map(|n| send(&server, &n.to_string())).collect();

    let mut worker = start(&server, "healthy");

    let panics = || server.run::<Option<u64>>(&["GET", "panics"]).unwrap_or(0);
    until("the message is delivered again", async || panics() >= 3).await;
    until("the others are done", async || done(&server) == sent && pending(&server) == 1).await;
    assert!(stop(&mut worker, Signal::TERM));
}

#[tokio::test]
async fn data_of_an_account_is_not_its_lock() {
    let server = RedisServer::start();
    create_group(&server);
    server.run::<()>(&["SET", "account:42", "100"]);
    let id = send(&server, "42");

    let _worker = start(&server, "healthy");

    until("it is done", async || done(&server).contains(&id) && pending(&server) == 0).await;
    assert_eq!(server.run::<String>(&["GET", "account:42"]), "100");
}

#[tokio::test]
async fn short_pause_of_redis_does_not_end_the_process() {
    let server = RedisServer::start();
    create_group(&server);
    let mut worker = start(&server, "healthy");
    let id = send(&server, "1");
    until("the consumer runs", async || done(&server).contains(&id)).await;

    server.pause();
    sleep(Duration::from_secs(3)).await;
    server.resume();
    // A server that resumes sends SIGCHLD, which can interrupt this process's next blocking read.
    until("Redis answers", async || server.try_run::<()>(&["PING"]).is_ok()).await;

    let id = send(&server, "1");
    until("the consumer still runs", async || done(&server).contains(&id)).await;
    assert!(stop(&mut worker, Signal::TERM));
}

#[tokio::test]
async fn restarted_process_consumes_after_redis_has_lost_its_data() {
    let server = RedisServer::start();
    create_group(&server);
    server.restart(Data::Lost);

    let _worker = start(&server, "healthy");

    let id = send(&server, "1");
    until("it is done", async || done(&server).contains(&id) && pending(&server) == 0).await;
}

/// Only acknowledged messages may be trimmed, so a consumer must be able to start on a full Redis.
#[tokio::test]
async fn stream_in_a_full_redis_is_consumed() {
    let server = RedisServer::start();
    create_group(&server);
    send(&server, "1");
    server.run::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let (locks, redis) = (LockClient::in_memory(), default_connection(&server.url()).await);
    let has_worked = Notify::new();
    let work = |_, _| async {
        has_worked.notify_one();
        Ok(())
    };

    let consumer = |closing| consume(&locks, redis, LONG, work, closing);
    locks.serve(has_worked.notified(), LONG, consumer).await.unwrap();

    assert_eq!(pending(&server), 0);
}

#[tokio::test]
async fn max_hold_ends_a_batch_whose_work_hangs() {
    let server = RedisServer::start();
    create_group(&server);
    send(&server, "hangs");
    let locks = LockClient::builder().url("memory:").max_hold(Duration::from_secs(3));
    let (locks, redis) = (locks.build().unwrap(), default_connection(&server.url()).await);
    let has_worked = Notify::new();
    let work = async |_, fields: Fields| {
        if fields["account"] == "hangs" {
            send(&server, "of-the-next-batch");
            std::future::pending::<()>().await;
        }
        has_worked.notify_one();
        Ok(())
    };

    let stop = async { woken_within(Duration::from_mins(1), has_worked.notified()).await.unwrap() };
    locks.serve(stop, LONG, |closing| consume(&locks, redis, LONG, work, closing)).await.unwrap();

    assert_eq!(pending(&server), 1);
}

/// Signals a process that has one message under the lock, and eight waiting for that lock.
async fn survives(signal: Signal) {
    let server = RedisServer::start();
    create_group(&server);
    let count = |name| server.run::<Option<u64>>(&["GET", name]).unwrap_or(0);
    let mut sent: BTreeSet<_> = (0..9).map(|_| send(&server, "0")).collect();
    let mut stuck = start(&server, "stuck");
    until("eight messages wait", async || count("stuck:waiting") == 8).await;
    let mut healthy = start(&server, "healthy");
    sent.extend((0..12).map(|n| send(&server, &(n % 3).to_string())));
    until("redelivered messages find the lock busy", async || count("healthy:failed") >= 20).await;

    stop(&mut stuck, signal);

    until("every message has taken effect", async || done(&server) == sent).await;
    until("every message is acknowledged", async || pending(&server) == 0).await;
    assert_eq!(count("overlaps"), 0);
    assert!(stop(&mut healthy, Signal::TERM));
}

/// Does nothing, unless a test has started this program as a worker.
#[tokio::test]
async fn child() {
    let Some(orders) = Orders::given() else { return };
    let is_stuck = orders.text("role") == "stuck";
    let wait = if is_stuck { LONG } else { Duration::from_millis(200) };
    let grace = if is_stuck { Duration::from_secs(2) } else { LONG };
    let locks = patient(orders.text("url")).wait(wait).build().unwrap();
    let redis = default_connection(&orders.text("url")).await;
    let books = redis_connection(Some(orders.text("url"))).await.unwrap();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    tokio::spawn(publish_stats(locks.clone(), books.clone(), orders.text("role")));
    let folder = orders.text("folder");

    // Spawned, to show that the consumer is `Send`.
    let served = tokio::spawn(async move {
        let work = |id, fields| record(books.clone(), Path::new(&folder), is_stuck, id, fields);
        let redeliver_after = Duration::from_millis(100);
        let stop = terminate.recv();
        let consumer = |closing| consume(&locks, redis, redeliver_after, work, closing);
        locks.serve(stop, grace, consumer).await
    });

    assert_eq!(served.await.unwrap().is_err(), is_stuck);
}

/// The work. A file lock detects overlaps, because it ends exactly when the work or its process does.
async fn record(
    mut books: MultiplexedConnection,
    folder: &Path,
    is_stuck: bool,
    id: String,
    fields: Fields,
) -> Outcome {
    let account = &fields["account"];
    let file = File::create(folder.join(account))?;
    if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        books.incr::<_, _, ()>("overlaps", 1).await?;
    }
    if is_stuck {
        std::future::pending::<()>().await;
    }
    if account == "panics" {
        books.incr::<_, _, ()>("panics", 1).await?;
        panic!("the work has a bug");
    }
    if account == "fails-once" && books.set_nx("has-failed", 1).await? {
        return Err("the first attempt fails".into());
    }
    Ok(books.sadd("done", id).await?)
}

async fn publish_stats(locks: LockClient, mut redis: MultiplexedConnection, role: String) {
    loop {
        for lock in locks.stats().locks {
            redis.set::<_, _, ()>(format!("{role}:waiting"), lock.waiting).await.unwrap();
            redis.set::<_, _, ()>(format!("{role}:failed"), lock.failed).await.unwrap();
        }
        sleep(Duration::from_millis(25)).await;
    }
}

fn start(server: &RedisServer, role: &str) -> Process {
    let folder = server.folder().display().to_string();
    let orders = [("url", server.url()), ("folder", folder), ("role", role.to_owned())];
    Process::start("consumer::child", &orders)
}

/// Returns whether the process exited with success.
fn stop(process: &mut Process, signal: Signal) -> bool {
    kill_process(Pid::from_raw(process.id().try_into().unwrap()).unwrap(), signal).unwrap();
    process.wait(Duration::from_mins(1))
}

/// As an earlier start of the consumer has done.
fn create_group(server: &RedisServer) {
    server.run::<()>(&["XGROUP", "CREATE", "events", "workers", "0", "MKSTREAM"]);
}

fn send(server: &RedisServer, account: &str) -> String {
    server.run(&["XADD", "events", "*", "account", account])
}

fn done(server: &RedisServer) -> BTreeSet<String> {
    server.run(&["SMEMBERS", "done"])
}

fn pending(server: &RedisServer) -> usize {
    server.run::<Vec<Value>>(&["XPENDING", "events", "workers", "-", "+", "100"]).len()
}
