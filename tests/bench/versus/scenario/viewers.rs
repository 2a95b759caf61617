//! Measures free locks while four viewers (say, one page and three `distlock watch`) list the locks
//! of a server with a million other keys.

use std::time::{Duration, Instant};

use distlock::survey::LockReport;
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::runtime;
use crate::bench::Bench;
use crate::child::Child;
use crate::contestant::Name;
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::station;

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    let fill = r#"EVAL "for i = 1, 1e6 do redis.call('SET', 'cache:' .. i, ('x'):rep(100) .. i) end return 1" 0"#;
    assert_eq!(bench.server.ask(fill), ":1");
    for tasks in bench.options.tasks(&[1, 64]) {
        let mut figures = Figures::new(format!("{scenario}-{tasks}"));
        for _ in 0..bench.options.rounds {
            let job = bench.job("uncontended", Name::Distlock);
            let mut locks = Child::start(&job.with("tasks", tasks).with("keys", tasks));
            let mut viewers = Child::start(&bench.job(scenario, Name::DistlockViewed));
            viewers.go();
            pairs_a_second(&mut locks, 4 * TURN);
            let process = Pid::from_child(viewers.process());
            for _ in 0..TURNS {
                for (signal, name) in
                    [(Signal::STOP, Name::Distlock), (Signal::CONT, Name::DistlockViewed)]
                {
                    kill_process(process, signal).expect("the viewers run");
                    figures.add(name, "pairs/s", pairs_a_second(&mut locks, TURN));
                }
            }
            figures.add(
                Name::DistlockViewed,
                "all seen after s",
                viewers.await_ready().one("seconds"),
            );
            // Let the child finish, so that it releases its locks.
            viewers.go();
            viewers.finish();
        }
        let of_alone = figures.ratio(Name::DistlockViewed, Name::Distlock, "pairs/s");
        figures.judge("pairs/s of those without viewers", of_alone, Limit::AtLeast(0.9));
        let seconds = figures.value(Name::DistlockViewed, "all seen after s");
        figures.judge("all seen after s", seconds, Limit::AtMost(30.0));
        figures.print();
    }
    bench.server.forget_everything();
}

/// Acquire/release pairs per second. Uses the mean, since viewers interfere only in bursts.
fn pairs_a_second(locks: &mut Child, time: Duration) -> f64 {
    let (begun_at, mut pairs) = (Instant::now(), 0.0);
    while begun_at.elapsed() < time {
        locks.go();
        pairs += locks.await_ready().one("pairs");
    }
    pairs / begun_at.elapsed().as_secs_f64()
}

pub(super) fn work(job: &Job) {
    runtime(job).block_on(async {
        let client = || {
            // The timeout must outlast the turns in which this process is stopped.
            let builder = LockClient::builder().response_timeout(3 * TURN);
            builder.url(&job.url).build().expect("the URL of the server")
        };
        let holder = client();
        let lock = |number| holder.lock(LockKey::literal(format!("held:{number}"))).acquire();
        let guards = join_all((0..HELD).map(lock)).await;
        station::ready();
        let begun_at = Instant::now();
        join_all((0..VIEWERS).map(|_| view(client()))).await;
        station::report("seconds", &[begun_at.elapsed().as_secs_f64()]);
        station::ready();
        for guard in guards {
            guard.expect("it was free").release().await.expect("it was renewed");
        }
    });
}

/// Follows the locks until it has seen all held locks, and then goes on in the background.
async fn view(client: LockClient) {
    let monitor = client.survey("").follow();
    let is_held = |lock: &&LockReport| lock.key.starts_with("held:");
    while monitor.overview().locks.iter().filter(is_held).count() < HELD {
        sleep(REFRESH).await;
    }
    tokio::spawn(async move {
        loop {
            sleep(REFRESH).await;
            drop(monitor.overview());
        }
    });
}

/// As in `distlock watch`.
const REFRESH: Duration = Duration::from_millis(500);
const HELD: usize = 10;
const VIEWERS: usize = 4;
const TURNS: usize = 8;
/// The length of a turn, equal to that of a roll call.
const TURN: Duration = Duration::from_secs(2);
