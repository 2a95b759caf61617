//! `serve` and `shutdown` wait for spawned jobs and leaders, and return their permanent errors.

use std::time::SystemTime;

use distlock::{LockClient, LockError, LockErrorKind};
use testkit::{RedisServer, Store, patient};
use tokio::sync::mpsc;
use tokio::time::sleep;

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_password_of_a_job_or_leader_is_returned() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);
    for (ending, is_job) in [(Ending::Serve, true), (Ending::Shutdown, false)] {
        let locks = patient(format!("redis://:wrong@{}/", server.address())).build().unwrap();
        let (keeps_open, mut has_ended) = mpsc::unbounded_channel::<()>();
        if is_job {
            let job = due_at(locks.job(literal("job")), SystemTime::now());
            job.spawn(move |_| std::future::ready(keeps_open.send(())));
        } else {
            locks.leader(literal("leader")).spawn(move |_| std::future::ready(keeps_open.send(())));
        }
        assert_eq!(has_ended.recv().await, None);

        let error = ending.end(&locks).await.unwrap_err();

        assert_eq!(error.kind(), LockErrorKind::Backend);
        assert!(error.to_string().contains("password"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn error_of_a_job_hides_neither_the_shutdown_nor_a_failure_of_the_server() {
    let store = Store::memory();
    let locks = store.client();
    locks.job(literal("report")).spawn(|_| async {});
    tokio::spawn(locks.on("sale").run(|_| sleep(ms(5_000))));
    sleep(ms(1_000)).await;

    let served = locks.serve(async {}, LONG, |_| async { Err::<(), _>("the port is taken") }).await;

    let error = served.unwrap_err().to_string();
    assert!(error.contains("no schedule") && error.contains("the port is taken"), "{error}");
    assert_eq!(store.owner_of("sale").await, None);
}
