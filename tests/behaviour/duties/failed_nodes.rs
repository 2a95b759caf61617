//! A job on a quorum runs its ticks, although only some of the nodes have its keys.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use distlock::LockClient;
use distlock::jobs::Job;
use distlock::testing::MemoryStore;
use redis::AsyncTypedCommands;
use testkit::{RedisServer, Store, eventually, owner_at, patient};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::nights::{DAY, HOUR, KEY, MIDNIGHT, MINUTE, Night, SCHEDULE_KEY, SECOND};
use crate::common::{LONG, literal};

fn until_done(job: Job) -> Job {
    job.until_done(6 * HOUR)
}

fn hourly(job: Job) -> Job {
    until_done(job.every(HOUR))
}

fn night_on_quorum() -> (Night, [MemoryStore; 3]) {
    let nodes = <[MemoryStore; 3]>::default();
    (Night::on(Store::Quorum(nodes.clone()), SECOND), nodes)
}

#[tokio::test(start_paused = true)]
async fn job_catches_up_if_any_node_has_the_key_of_its_schedule() {
    for (without_key, down) in [(&[0][..], Some(1)), (&[0, 1], None), (&[1, 2], None)] {
        let (night, nodes) = night_on_quorum();
        night.deploy_briefly(until_done).await;
        without_key.iter().for_each(|node| nodes[*node].remove(SCHEDULE_KEY));
        down.inspect(|node| nodes[*node].go_down());

        // The second instance finds whatever the first one has written.
        for day in 0..2 {
            night.until(day * DAY + HOUR).await;
            let instance = night.start(0, until_done);
            sleep(MINUTE).await;
            instance.stop().await;
        }

        assert_eq!(night.completed(), [Duration::ZERO, DAY], "{without_key:?}, {down:?}");
    }
}

/// The client would wait for the frozen node for longer than the test does.
#[tokio::test]
async fn frozen_redis_node_does_not_delay_a_job_that_catches_up() {
    let nodes = [(); 3].map(|()| RedisServer::start());
    let addresses = nodes.each_ref().map(|node| node.address().to_string());
    let client = || patient(format!("redlock://{}", addresses.join(","))).response_timeout(HOUR);
    let job_at = |locks: &LockClient, time: Duration| {
        until_done(locks.job(literal(KEY)).every(DAY)).__clock(move || UNIX_EPOCH + time)
    };
    let earlier = client().connect().await.unwrap();
    job_at(&earlier, MIDNIGHT - HOUR).spawn(async |_| {});
    for node in &nodes {
        let has_key = async || node.connection().await.exists(SCHEDULE_KEY).await.unwrap();
        eventually("the node has the schedule's key", LONG, has_key).await;
        let left = i64::try_from((15 * 7 * DAY - 2 * HOUR).as_secs()).unwrap();
        node.connection().await.expire(SCHEDULE_KEY, left).await.unwrap();
    }
    let (locks, has_run) = (client().connect().await.unwrap(), Arc::new(Notify::new()));
    locks.holder(literal(KEY)).await.unwrap();
    nodes[2].pause();

    let runs = Arc::clone(&has_run);
    job_at(&locks, MIDNIGHT + HOUR).spawn(move |_| {
        runs.notify_one();
        async {}
    });

    timeout(LONG, has_run.notified()).await.expect("the missed tick runs");
}

#[tokio::test(start_paused = true)]
async fn key_of_a_schedule_that_only_one_node_has_is_set_again() {
    let (night, nodes) = night_on_quorum();
    night.start(0, until_done);
    night.until(HOUR).await;
    nodes[..2].iter().for_each(|node| node.remove(SCHEDULE_KEY));

    night.until(3 * HOUR).await;

    assert!(owner_at(&nodes, SCHEDULE_KEY).is_some());
}

#[tokio::test(start_paused = true)]
async fn new_job_runs_no_past_tick_although_it_starts_while_nodes_are_down() {
    for down in 1..=3 {
        let (night, nodes) = night_on_quorum();
        night.until(50 * MINUTE).await;
        nodes[..down].iter().for_each(MemoryStore::go_down);

        night.start(0, hourly);
        sleep(MINUTE).await;
        nodes.iter().for_each(MemoryStore::come_up);
        night.until(HOUR + MINUTE).await;

        assert_eq!(night.completed(), [HOUR], "{down}");
    }
}

/// Two nodes have the tick's marks, and one of these two is down.
#[tokio::test(start_paused = true)]
async fn starting_job_repeats_only_a_failed_tick_although_a_node_with_its_marks_is_down() {
    for has_failed in [true, false] {
        let (night, nodes) = night_on_quorum();
        night.set_database_down(has_failed);
        let first = night.start(0, hourly);
        night.until(10 * SECOND).await;
        first.stop().await;
        night.set_database_down(false);
        for end in ["", ":done"] {
            nodes[0].remove(&format!("{KEY}:{}{end}", MIDNIGHT.as_millis()));
        }
        nodes[1].go_down();

        night.until(50 * MINUTE).await;
        night.start(1, hourly);
        night.until(HOUR + MINUTE).await;

        assert_eq!(night.completed(), [Duration::ZERO, HOUR], "{has_failed}");
    }
}
