//! `serve` and `shutdown` wait for spawned jobs and leaders, and return their mistakes. These outlast a store that
//! refuses their client.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::time::{SystemTime, UNIX_EPOCH};

use distlock::{LockClient, LockError, LockErrorKind};
use testkit::{RedisServer, Store, eventually, patient};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::nights::DAY;
use crate::common::{LONG, LockText, due_at, literal, ms};

#[derive(Clone, Copy, Debug)]
enum Ending {
    Serve,
    Shutdown,
}

impl Ending {
    async fn end(self, locks: &LockClient) -> Result<(), LockError> {
        match self {
            Self::Serve => locks.serve(async {}, LONG, |_| async { Ok::<(), ()>(()) }).await,
            Self::Shutdown => locks.shutdown(LONG).await,
        }
    }
}

const ENDINGS: [Ending; 2] = [Ending::Serve, Ending::Shutdown];

#[tokio::test(start_paused = true)]
async fn run_and_term_in_progress_are_awaited() {
    for ending in ENDINGS {
        let (locks, (tell, mut told)) = (LockClient::in_memory(), mpsc::unbounded_channel());
        let of_job = tell.clone();
        due_at(locks.job(literal("job")), SystemTime::now()).spawn(move |_| {
            let tell = of_job.clone();
            async move {
                sleep(ms(5_000)).await;
                tell.send("job")
            }
        });
        locks.leader(literal("leader")).spawn(move |term| {
            let tell = tell.clone();
            async move {
                term.stopping().await;
                sleep(ms(7_000)).await;
                tell.send("leader")
            }
        });
        sleep(ms(1_000)).await;

        ending.end(&locks).await.unwrap();

        assert_eq!([told.try_recv(), told.try_recv()], [Ok("job"), Ok("leader")], "{ending:?}");
        assert!(told.is_closed(), "both tasks have ended");
    }
}

/// The shutdown begins before the task is first polled.
#[tokio::test(start_paused = true)]
async fn mistake_in_a_job_is_returned_once() {
    for ending in ENDINGS {
        let locks = LockClient::in_memory();
        locks.job(literal("report")).spawn(|_| async {});

        let error = ending.end(&locks).await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Config);
        let text = error.to_string();
        assert!(text.contains("no schedule") && text.contains("report"), "{text}");
        locks.shutdown(LONG).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn serve_returns_the_error_of_an_invalid_job_or_leader_before_it_starts_the_server() {
    let spawns: [fn(&LockClient); 2] = [
        |it| it.job(literal("invalid")).every(DAY).until_done(31 * DAY).spawn(|_| async {}),
        |it| it.leader(literal("invalid")).lease(ms(1)).spawn(|_| async {}),
    ];
    for spawn in spawns {
        let (locks, mut has_started) = (LockClient::in_memory(), false);
        spawn(&locks);
        let server = |_| {
            has_started = true;
            async { Ok::<(), ()>(()) }
        };

        let error = locks.serve(async {}, LONG, server).await.unwrap_err();

        assert_eq!((error.kind(), has_started), (LockErrorKind::Config, false), "{error}");
    }
}

/// Spawns two jobs and a leader, which report each run.
fn spawn_duties(locks: &LockClient) -> mpsc::UnboundedReceiver<&'static str> {
    let (tell, told) = mpsc::unbounded_channel();
    let work = |name| {
        let tell = tell.clone();
        move || ready(tell.send(name))
    };
    let (plain, until_done, leader) = (work("plain"), work("until_done"), work("leader"));
    locks.job(literal("plain")).every(ms(1_000)).max_lateness(ms(500)).spawn(move |_| plain());
    locks.job(literal("must")).every(ms(1_000)).until_done(LONG).spawn(move |_| until_done());
    locks.leader(literal("leader")).spawn(move |_| leader());
    told
}

async fn all_run(mut told: mpsc::UnboundedReceiver<&'static str>) {
    let mut have_run = BTreeSet::new();
    while have_run.len() < 3 {
        let name = timeout(LONG, told.recv()).await.ok().flatten();
        have_run.insert(name.unwrap_or_else(|| panic!("only {have_run:?} have run")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jobs_and_leaders_begin_when_the_store_accepts_their_client_at_last() {
    let faults: [(&[&str], &[&str]); 2] = [
        (
            &["ACL", "DELUSER", "app"],
            &["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"],
        ),
        (
            &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"],
            &["CONFIG", "SET", "maxmemory", "0"],
        ),
    ];
    for (fault, remedy) in faults {
        let user = ["--maxmemory", "1gb", "--user", "app", "on", ">secret", "~*", "&*", "+@all"];
        let server = RedisServer::with_arguments(&user);
        server.run::<()>(fault);
        let locks = patient(format!("redis://app:secret@{}/", server.address())).build().unwrap();
        let told = spawn_duties(&locks);
        let failed = || locks.stats().locks.iter().filter(|lock| lock.failed > 0).count();
        eventually("the leader and a job are refused", LONG, async || failed() >= 2).await;

        server.run::<()>(remedy);

        all_run(told).await;
        locks.shutdown(LONG).await.unwrap();
    }
}

/// The job looks at the tick's last refusal again when its window has ended, and finds the client connected.
#[tokio::test]
async fn job_goes_on_if_its_server_is_accepted_between_a_refusal_and_the_end_of_the_tick() {
    let evicts = ["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"];
    let server = RedisServer::with_arguments(&evicts);
    let locks = patient(server.url()).build().unwrap();
    let (set_time, time) = watch::channel(UNIX_EPOCH + DAY);
    let (tell, mut told) = mpsc::unbounded_channel();
    let job = locks.job(literal("plain")).every(DAY).__clock(move || *time.borrow());
    job.spawn(move |tick| ready(tell.send(tick.instant())));
    let is_refused = async || locks.stats().locks.iter().any(|lock| lock.failed > 0);
    eventually("its claim is refused", LONG, is_refused).await;

    server.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    let is_accepted = async || locks.holder(literal("other")).await.is_ok();
    eventually("the server is accepted", LONG, is_accepted).await;
    set_time.send_replace(UNIX_EPOCH + 2 * DAY);

    while timeout(LONG, told.recv()).await.unwrap().expect("the job goes on") < *set_time.borrow() {
    }
    locks.shutdown(LONG).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn jobs_and_leaders_have_the_default_client_of_the_scope_that_spawns_them() {
    // A client that another test has installed would take its place.
    if testkit::ran_in_own_process() {
        return;
    }
    #[distlock::distributed_lock(key = "account:7")]
    async fn invoice(tell: mpsc::UnboundedSender<()>) -> Result<(), LockError> {
        tell.send(()).unwrap();
        Ok(())
    }
    let (locks, (tell, mut told)) = (LockClient::in_memory(), mpsc::unbounded_channel());

    let spawning = locks.scope_default(async {
        let of_job = tell.clone();
        due_at(locks.job(literal("job")), SystemTime::now())
            .spawn(move |_| invoice(of_job.clone()));
        locks.leader(literal("leader")).spawn(move |_| invoice(tell.clone()));
    });
    spawning.await;

    sleep(LONG).await;
    assert_eq!([told.try_recv(), told.try_recv()], [Ok(()); 2]);
}

#[tokio::test(start_paused = true)]
async fn error_of_a_job_hides_neither_the_shutdown_nor_a_failure_of_the_server() {
    let store = Store::memory();
    let locks = store.client();
    tokio::spawn(locks.on("sale").run(|_| sleep(ms(5_000))));
    sleep(ms(1_000)).await;
    let server = async |_| {
        locks.job(literal("report")).spawn(|_| async {});
        Err::<(), _>("the port is taken")
    };

    let served = locks.serve(pending::<()>(), LONG, server).await;

    let error = served.unwrap_err().to_string();
    assert!(error.contains("no schedule") && error.contains("the port is taken"), "{error}");
    assert_eq!(store.owner_of("sale").await, None);
}
