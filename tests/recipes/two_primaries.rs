//! Two Redis primaries, as a network partition leaves them, and what they do to the recipes that
//! have no row in `table`.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use redis::{Value, from_redis_value};
use testkit::{RedisServer, patient};
use tokio::sync::{Barrier, Notify};
use tokio::time::timeout;

use crate::instance::{LONG, redis_connection};
use crate::printed::consumer::consume;
use crate::printed::rerun::{Index, rebuild};
use crate::printed::service::Error;

/// Starts a second primary that issues the same tokens as `first`.
///
/// Real primaries do so only within one millisecond. Counters that are ahead of the clock always do.
pub(crate) fn split_from(first: &RedisServer) -> RedisServer {
    let second = RedisServer::start();
    for server in [first, &second] {
        server.run::<()>(&["XADD", COUNTER, "MAXLEN", "0", IN_THE_YEAR_2100, "", ""]);
    }
    second
}

pub(crate) fn last_token(server: &RedisServer) -> i64 {
    let mut stream: HashMap<String, Value> = server.run(&["XINFO", "STREAM", COUNTER]);
    let id: String = from_redis_value(stream.remove("last-generated-id").unwrap()).unwrap();
    let (millis, number) = id.split_once('-').unwrap();
    millis.parse::<i64>().unwrap() * 2048 + number.parse::<i64>().unwrap()
}

#[tokio::test]
async fn job_runs_one_tick_on_both_sides() {
    let tick = SystemTime::now();
    assert_both_sides_meet(async |locks, _, meeting| {
        let job = locks.job(LockKey::literal("jobs:report")).at(tick).max_lateness(LONG);
        job.run(|_| meeting.attend()).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn rebuilds_overlap() {
    assert_both_sides_meet(async |locks, _, meeting| rebuild(locks, meeting).await.unwrap()).await;
}

/// `tests/run` skips modules of this name on Redis 6, which the recipe does not support.
mod consumer {
    use super::*;

    #[tokio::test]
    async fn gets_one_message_on_both_sides() {
        assert_both_sides_meet(async |locks, server, meeting| {
            server.run::<()>(&["XADD", "events", "1-1", "account", "7"]);
            let redis = redis_connection(Some(server.url())).await.unwrap();
            let done = Notify::new();
            let work = |_, _| async {
                meeting.attend().await;
                done.notify_one();
                Ok(())
            };
            let consumer = |closing| consume(locks, redis, LONG, work, closing);
            locks.serve(done.notified(), LONG, consumer).await.unwrap();
        })
        .await;
    }
}

/// Runs `side` on each of two primaries. Both must be inside [`Meeting::attend`] concurrently.
async fn assert_both_sides_meet(side: impl AsyncFn(&LockClient, &RedisServer, &Meeting)) {
    let first = RedisServer::start();
    let servers = [split_from(&first), first];
    let meeting = Meeting(Barrier::new(servers.len() + 1));
    let sides = servers.iter().map(async |server| {
        let locks = patient(server.url()).wait(LONG).connect().await.unwrap();
        side(&locks, server, &meeting).await;
    });

    // The test attends too, so that it cannot pass if neither side does.
    let all = async { tokio::join!(join_all(sides), meeting.attend()) };
    timeout(Duration::from_mins(1), all).await.expect("both sides work concurrently");
}

struct Meeting(Barrier);

impl Meeting {
    async fn attend(&self) {
        self.0.wait().await;
    }
}

impl Index for Meeting {
    async fn rebuild(&self) -> Result<(), Error> {
        self.attend().await;
        Ok(())
    }
}

const COUNTER: &str = "distlock:fence";
const IN_THE_YEAR_2100: &str = "4102444800000-0";
