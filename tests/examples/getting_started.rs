//! The manual's walk-through: its program runs in two processes, and answers as the page shows.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use testkit::http::{fetch, post, request};
use testkit::{RedisServer, eventually, example};
use tokio::task::JoinHandle;

use crate::instance::Instance;

const PAGE: &str = include_str!("../../runtime/docs/getting-started.md");

#[test]
fn page_shows_the_example() {
    let (_header, program) =
        include_str!("../../examples/getting_started.rs").split_once("\n\n").unwrap();

    assert!(PAGE.contains(&format!("```rust,no_run\n{program}```")));
}

#[tokio::test]
async fn second_instance_refuses_to_delete_and_waits_to_write() {
    let service = Service::start();
    let [first, second] = &service.instances;
    let begun_at = Instant::now();

    let (writing, owner) = service.begin_report(7).await;
    let refused = fetch(second.address, request("DELETE", "/reports/7")).await.unwrap();
    let waited = fetch(second.address, post("/reports/7")).await.unwrap();
    let took = begun_at.elapsed();
    let deleted = fetch(second.address, request("DELETE", "/reports/7")).await.unwrap();

    assert!(owner.contains(&format!(":{}/", first.child.id())), "{owner}");
    assert!(took >= Duration::from_secs(10), "the reports overlapped: both took {took:?}");
    let refused = format!("HTTP/1.1 {}\n", refused.status);
    let written = writing.await.unwrap().unwrap();
    service.page_shows("-X DELETE localhost:3002/reports/7 | head -1", &refused);
    service.page_shows("-X POST localhost:3002/reports/7", &(written + waited.text()));
    service.page_shows("-X DELETE localhost:3002/reports/7", deleted.text());
}

#[tokio::test]
async fn second_instance_gets_the_lock_of_a_killed_one() {
    let mut service = Service::start();
    let (writing, _) = service.begin_report(8).await;

    service.instances[0].child.kill().unwrap();
    let waited = fetch(service.instances[1].address, post("/reports/8")).await.unwrap();

    assert_eq!(writing.await.unwrap(), None);
    service.page_shows("-X POST localhost:3002/reports/8", waited.text());
}

#[tokio::test]
async fn sigterm_lets_the_report_finish_and_leaves_no_lock() {
    report_finishes_after(Signal::TERM).await;
}

#[tokio::test]
async fn ctrl_c_lets_the_report_finish_and_leaves_no_lock() {
    report_finishes_after(Signal::INT).await;
}

async fn report_finishes_after(signal: Signal) {
    let mut service = Service::start();
    let (writing, _) = service.begin_report(9).await;

    kill_process(Pid::from_child(&service.instances[0].child), signal).unwrap();

    assert!(writing.await.unwrap().unwrap().ends_with("wrote report 9\n"));
    assert!(service.instances[0].child.wait().unwrap().success());
    assert!(!service.redis.run::<bool>(&["EXISTS", "report:9"]));
}

struct Service {
    instances: [Instance; 2],
    redis: RedisServer,
}

impl Service {
    fn start() -> Self {
        let redis = RedisServer::start();
        let instances = [(); 2].map(|()| Instance::spawn(&mut example("getting_started"), &redis));
        Self { instances, redis }
    }

    /// Asks the first instance for a report. Returns its answer to come, and the lock's owner.
    async fn begin_report(&self, id: u64) -> (JoinHandle<Option<String>>, String) {
        let answer = fetch(self.instances[0].address, post(&format!("/reports/{id}")));
        let answer = tokio::spawn(async { Some(answer.await.ok()?.text().to_owned()) });
        let owner = || self.redis.run::<Option<String>>(&["GET", &format!("report:{id}")]);
        eventually("it has the lock", Duration::from_mins(1), async || owner().is_some()).await;
        (answer, owner().unwrap())
    }

    /// Asserts that the page prints `output` below `command`, apart from the process ids.
    #[track_caller]
    fn page_shows(&self, command: &str, output: &str) {
        let [first, second] =
            self.instances.each_ref().map(|instance| format!("process {} ", instance.child.id()));
        let output = output.replace(&first, "process 4711 ").replace(&second, "process 4712 ");
        assert!(output.ends_with('\n'), "{command}: {output:?}");
        assert!(PAGE.contains(&format!("{command}\n{output}")), "{command}: {output}");
    }
}
