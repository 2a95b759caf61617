//! The examples `leader` and `nightly` in two processes, of which the first is terminated, killed or
//! frozen at work.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::{RedisServer, eventually};

#[tokio::test]
async fn terminated_leader_ends_its_work_before_the_next_begins() {
    let (stage, mut first, second) = two_candidates().await;

    first.signal(Signal::TERM);

    let successor = stage.says(&second, "relays").await;
    assert!(stage.says(&first, "has saved its position").await < successor, "{}", stage.log());
    first.exits_well().await;
    stage.assert_terms_never_go_back();
}

#[tokio::test]
async fn killed_leader_is_succeeded() {
    let (stage, first, second) = two_candidates().await;

    first.signal(Signal::KILL);

    stage.says(&second, "relays").await;
    stage.assert_terms_never_go_back();
}

#[tokio::test]
async fn frozen_leader_is_succeeded_and_wakes_up_as_a_standby() {
    let (stage, first, mut second) = two_candidates().await;

    first.signal(Signal::STOP);
    stage.says(&second, "relays").await;
    first.signal(Signal::CONT);

    stage.says(&first, "following").await;
    assert_eq!(stage.line(&first, "has saved"), None, "its work was dropped: {}", stage.log());
    second.signal(Signal::TERM);
    second.exits_well().await;
    let leads_again =
        || stage.lines(&first).iter().filter(|it| it.starts_with("leading")).count() > 1;
    eventually("the first leads again", LONG, async || leads_again()).await;
}

#[tokio::test]
async fn terminated_job_ends_its_run_before_the_tick_is_taken_over() {
    let (stage, mut first, second) = job_at_work().await;

    first.signal(Signal::TERM);

    let next_run = stage.says(&second, "begins").await;
    assert!(stage.says(&first, "leaves the rest").await < next_run, "{}", stage.log());
    first.exits_well().await;
    stage.says(&second, "ends").await;
    stage.assert_first_tick_was_taken_over();
}

#[tokio::test]
async fn killed_job_is_taken_over() {
    let (stage, first, second) = job_at_work().await;

    first.signal(Signal::KILL);

    stage.says(&second, "ends").await;
    stage.assert_first_tick_was_taken_over();
}

#[tokio::test]
async fn frozen_job_is_taken_over_and_wakes_up_without_its_run() {
    let (stage, first, mut second) = job_at_work().await;

    first.signal(Signal::STOP);
    stage.says(&second, "ends").await;
    second.signal(Signal::TERM);
    second.exits_well().await;
    first.signal(Signal::CONT);

    eventually("the first runs a later tick", LONG, async || stage.lines(&first).len() > 1).await;
    let lines = stage.lines(&first);
    assert!(lines[1].starts_with("begins") && lines[1] != lines[0], "{}", stage.log());
    stage.assert_first_tick_was_taken_over();
}

/// The first leads, and the second follows it.
async fn two_candidates() -> (Stage, Process, Process) {
    let stage = Stage::new();
    // Both are built before the first starts.
    let [first, second] = ["leader"; 2].map(testkit::example);
    let first = stage.start(first);
    stage.says(&first, "relays").await;
    let second = stage.start(second);
    stage.says(&second, "following").await;
    (stage, first, second)
}

/// The first is in a run that lasts for an hour, and the second stands by.
async fn job_at_work() -> (Stage, Process, Process) {
    let stage = Stage::new();
    let [first, second] = ["3600000", "0"].map(|work| {
        let mut command = testkit::example("nightly");
        command.env("WORK_MS", work);
        command
    });
    // The job then begins with the newest tick, instead of waiting for the next.
    let newest = UNIX_EPOCH.elapsed().unwrap().as_secs() / 10 * 10;
    stage.redis.run::<()>(&["SET", &format!("jobs:nightly:{newest}000"), "earlier", "EX", "300"]);
    let first = stage.start(first);
    stage.says(&first, "begins").await;
    let second = stage.start(second);
    (stage, first, second)
}

/// A store, and one file to which all processes print, so that their lines are in order.
struct Stage {
    redis: RedisServer,
    log: PathBuf,
    _folder: TempDir,
}

/// Killed when it is dropped.
struct Process(Child);

impl Stage {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        Self { redis: RedisServer::start(), log: folder.path().join("log"), _folder: folder }
    }

    fn start(&self, mut example: Command) -> Process {
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        Process(example.env("REDIS_URL", self.redis.url()).stdout(log).spawn().unwrap())
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// What `process` has said, without its name.
    fn lines(&self, process: &Process) -> Vec<String> {
        let name = format!(":{}: ", process.0.id());
        self.log().lines().filter_map(|line| Some(line.split_once(&name)?.1.to_owned())).collect()
    }

    /// The number of the first line in which `process` says `words`.
    fn line(&self, process: &Process, words: &str) -> Option<usize> {
        let wanted = format!(":{}: {words}", process.0.id());
        self.log().lines().position(|line| line.contains(&wanted))
    }

    async fn says(&self, process: &Process, words: &str) -> usize {
        eventually(words, LONG, async || self.line(process, words).is_some()).await;
        self.line(process, words).unwrap()
    }

    /// The numbers that follow `words`, in the order of the log.
    fn numbers(&self, words: &str) -> Vec<u64> {
        self.log().lines().filter_map(|line| line.split_once(words)?.1.parse().ok()).collect()
    }

    fn assert_terms_never_go_back(&self) {
        let terms = self.numbers("a message in term ");
        assert!(terms.is_sorted() && terms.first() < terms.last(), "{}", self.log());
    }

    fn assert_first_tick_was_taken_over(&self) {
        let (begun, ended) = (self.numbers("begins tick "), self.numbers("ends tick "));
        assert!(begun[0] == begun[1] && ended[0] == begun[0], "{}", self.log());
        assert!(ended.is_sorted_by(|one, next| one < next), "none ends twice: {}", self.log());
    }
}

impl Process {
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// Well before the 20 seconds that its shut-down may take.
    async fn exits_well(&mut self) {
        let has_exited = async || self.0.try_wait().unwrap().is_some();
        eventually("it exits", Duration::from_secs(10), has_exited).await;
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const LONG: Duration = Duration::from_mins(1);
