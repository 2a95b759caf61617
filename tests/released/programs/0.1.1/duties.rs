//! Leaders and scheduled jobs.

use std::borrow::Cow;
use std::fmt::{Debug, Display};
use std::ops::Deref;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::{
    FencingToken, HeldLock, IntoLockKey, Job, Leader, LeaderState, LeaderWatch, LockClient,
    LockError, LockKey, MemoryStore, Term, Tick, TickOutcome, WorkOutput,
};

use crate::{compared, copied, data, displayed, hashed, ordinary, sent};

fn cloned<T: Clone>() {}

fn job(client: &LockClient, key: impl IntoLockKey, name: impl Into<Cow<'static, str>>) -> Job {
    ordinary::<Job>();
    cloned::<Job>();
    let _: fn(Job, Duration) -> Job = Job::every;
    let _: fn(Job, &str, &str) -> Job = Job::cron;
    let _: fn(Job, SystemTime) -> Job = Job::at;
    let _: fn(Job, Duration) -> Job = Job::max_lateness;
    let _: fn(Job, Duration) -> Job = Job::lease;
    let _: fn(Job, Duration) -> Job = Job::max_hold;
    Job::name(LockClient::job(client, key), name)
}

fn run_job<F, W>(job: Job, work: F) -> impl Future<Output = Result<(), LockError>>
where
    F: FnMut(Tick) -> W,
    W: Future<Output: WorkOutput>,
{
    Job::run::<F, W>(job, work)
}

fn run_once<F, W>(job: &Job, work: F) -> impl Future<Output = Result<TickOutcome, LockError>>
where
    F: FnOnce(Tick) -> W,
    W: Future<Output: WorkOutput>,
{
    Job::run_once::<F, W>(job, work)
}

fn tick() {
    ordinary::<Tick>();
    cloned::<Tick>();
    let _: fn(&Tick) -> SystemTime = Tick::instant;
    let _: fn(&Tick) -> &HeldLock = Deref::deref;
}

fn outcome(outcome: TickOutcome) {
    use TickOutcome::{Done, Elsewhere, Failed, Late, Overlap, ShutDown, Unreachable};
    data::<TickOutcome>();
    copied::<TickOutcome>();
    hashed::<TickOutcome>();
    match outcome {
        Done | Elsewhere | Failed | Late | Overlap | ShutDown | Unreachable => {}
        _ => {}
    }
}

fn leader(
    client: &LockClient,
    key: impl IntoLockKey,
    name: impl Into<Cow<'static, str>>,
) -> Leader {
    ordinary::<Leader>();
    let _: fn(Leader, Duration) -> Leader = Leader::lease;
    let _: fn(&Leader) -> LeaderWatch = Leader::watch;
    Leader::name(LockClient::leader(client, key), name)
}

fn run_leader<F, W>(leader: Leader, work: F) -> impl Future<Output = Result<(), LockError>>
where
    F: FnMut(Term) -> W,
    W: Future<Output: WorkOutput>,
{
    Leader::run::<F, W>(leader, work)
}

fn term() {
    ordinary::<Term>();
    cloned::<Term>();
    let _: fn(&Term) -> FencingToken = Term::token;
    let _: fn(&Term) -> &HeldLock = Deref::deref;
}

fn watch(watch: &mut LeaderWatch) -> impl Future<Output = Option<LeaderState>> + Send {
    ordinary::<LeaderWatch>();
    cloned::<LeaderWatch>();
    let _: fn(&LeaderWatch) -> LeaderState = LeaderWatch::state;
    LeaderWatch::changed(watch)
}

fn state(leader: String, term: FencingToken) -> [LeaderState; 5] {
    use LeaderState::{Candidate, Following, Leading, Stopped, Unreachable};
    data::<LeaderState>();
    compared::<LeaderState>();
    displayed::<LeaderState>();
    [Candidate, Following { leader }, Leading { term }, Stopped, Unreachable]
}

/// Work that can be spawned makes a run that can.
fn spawned(job: Job, leader: Leader) {
    sent(job.run_once(|_| async {}));
    sent(job.clone().run(|_| async { Ok::<u8, String>(1) }));
    sent(leader.run(|_| async {}));
}

fn outputs<T, E: Display>() {
    let _: fn(()) -> Option<String> = WorkOutput::failure;
    let _: fn(Result<T, E>) -> Option<String> = WorkOutput::failure;
}

fn endless(leader: Leader) {
    async fn work(_: Term) -> ! {
        loop {}
    }
    sent(leader.run(work));
}

/// Instances of all releases must claim the same key.
#[tokio::test]
async fn a_tick_is_claimed_by_its_milliseconds() {
    let store = MemoryStore::new();
    let locks = LockClient::builder().memory_store(store.clone()).build().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let instant = UNIX_EPOCH + Duration::from_millis(now as u64);
    let job = locks.job(LockKey::literal("jobs:tidy")).at(instant);

    let outcome = job.max_lateness(Duration::from_secs(600)).run_once(|_| async {}).await;

    assert_eq!(outcome.unwrap(), TickOutcome::Done);
    assert!(store.get(&format!("jobs:tidy:{now}")).is_some());
}

#[tokio::test(start_paused = true)]
async fn every_form_of_cron_is_understood() {
    for (expression, zone) in [
        ("30 2 * * *", "Europe/Berlin"),
        ("15 30 2 * * *", "UTC"),
        ("*/5 8-17 1,15 * 0", "America/New_York"),
        ("0 0 * * 7", "Asia/Tokyo"),
        ("@daily", "UTC"),
    ] {
        let locks = LockClient::in_memory();
        let run = locks.job(LockKey::literal("job")).cron(expression, zone).run(|_| async {});
        // It ends only if its schedule is refused.
        let ended = tokio::time::timeout(Duration::from_secs(1), run).await;
        assert!(ended.is_err(), "{expression} in {zone}: {ended:?}");
    }
}
