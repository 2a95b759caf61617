//! A nightly job and a frequent job that must not overlap, set up as `Job` advises. Each control
//! leaves out one part of that advice.

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use distlock::LockError;
use testkit::Store;
use tokio::time::{Instant, sleep};

use crate::common::{Inside, LockText, literal};

#[tokio::test(start_paused = true)]
async fn jobs_with_own_keys_and_a_common_lock_finish_every_run_without_overlap() {
    let runs = run_both(ADVISED).await;

    assert_eq!(runs.nightly, NIGHTS);
    assert_eq!(runs.frequent, (1_020..=3_600).step_by(60).collect::<Vec<u64>>());
    assert_eq!(runs.most_concurrent, 1);
}

#[tokio::test(start_paused = true)]
async fn jobs_that_share_a_key_miss_a_run_whenever_both_are_due() {
    let runs = run_both(SetUp { keys: ["jobs", "jobs"], ..ADVISED }).await;

    assert_eq!(runs.per_night(), [1; 5], "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn common_lock_with_a_wait_below_the_other_run_fails_a_run() {
    let runs = run_both(SetUp { wait: Duration::from_secs(3), ..ADVISED }).await;

    assert_eq!(runs.per_night(), [1; 5], "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn common_lock_that_inherits_the_clients_max_hold_cancels_the_long_run() {
    let runs = run_both(SetUp { max_hold: None, ..ADVISED }).await;

    assert!(runs.nightly.is_empty(), "{runs:?}");
    assert_eq!(runs.per_night(), [1; 5], "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn job_whose_max_hold_leaves_out_the_wait_is_cancelled() {
    let runs = run_both(SetUp { beyond_work: Duration::from_secs(5), ..ADVISED }).await;

    assert_eq!(runs.per_night(), [1; 5], "{runs:?}");
}

#[derive(Clone, Copy)]
struct SetUp {
    /// The keys of the nightly job and of the frequent job.
    keys: [&'static str; 2],
    /// The common lock's `wait`.
    wait: Duration,
    /// The common lock's `max_hold`, if it sets one.
    max_hold: Option<Duration>,
    /// By how much each job's own `max_hold` exceeds its work.
    beyond_work: Duration,
}

/// The ticks whose work has finished, in seconds since the epoch.
#[derive(Debug)]
struct Runs {
    nightly: Vec<u64>,
    frequent: Vec<u64>,
    most_concurrent: usize,
}

impl Runs {
    /// How many runs have finished, for each tick at which both jobs are due.
    fn per_night(&self) -> [usize; 5] {
        NIGHTS.map(|night| {
            usize::from(self.nightly.contains(&night)) + usize::from(self.frequent.contains(&night))
        })
    }
}

/// The nightly job works for 20 seconds. The frequent job works for 10 seconds of each minute.
async fn run_both(set_up: SetUp) -> Runs {
    let (store, inside) = (Store::memory(), Inside::default());
    let [nightly_key, frequent_key] = set_up.keys;
    let (nightly, frequent) = tokio::join!(
        finished_ticks(&store, &inside, set_up, nightly_key, DAY, Duration::from_secs(20)),
        finished_ticks(&store, &inside, set_up, frequent_key, MINUTE, Duration::from_secs(10)),
    );
    Runs { nightly, frequent, most_concurrent: inside.most() }
}

/// Runs one job from `START` until `END`.
async fn finished_ticks(
    store: &Store,
    inside: &Inside,
    set_up: SetUp,
    key: &str,
    period: Duration,
    work: Duration,
) -> Vec<u64> {
    let start = Instant::now();
    let locks = &store.builder().max_hold(MAX_HOLD_OF_CLIENT).build().unwrap();
    let job = locks.job(literal(key)).every(period).max_hold(work + set_up.beyond_work);
    let job = job.__clock(move || UNIX_EPOCH + START + start.elapsed());
    let ticks = &Mutex::new(Vec::new());
    let running = job.run(|tick| async move {
        let mut common = locks.on("common").wait(set_up.wait);
        if let Some(max_hold) = set_up.max_hold {
            common = common.max_hold(max_hold);
        }
        let call = common.run(|_| async move {
            let _visit = inside.enter();
            sleep(work).await;
        });
        call.await?;
        ticks.lock().unwrap().push(tick.instant().duration_since(UNIX_EPOCH).unwrap().as_secs());
        Ok::<(), LockError>(())
    });

    tokio::select! {
        ended = running => panic!("the job ended: {ended:?}"),
        () = sleep(END - START) => {}
    }
    ticks.lock().unwrap().clone()
}

const ADVISED: SetUp = SetUp {
    keys: ["jobs:nightly", "jobs:frequent"],
    wait: Duration::from_secs(25),
    max_hold: Some(Duration::from_secs(25)),
    beyond_work: Duration::from_secs(25),
};

/// Long enough for the frequent job's work, but not for the nightly job's.
const MAX_HOLD_OF_CLIENT: Duration = Duration::from_secs(15);

const MINUTE: Duration = Duration::from_mins(1);
/// Shortened, because a job looks at the clock every second.
const DAY: Duration = Duration::from_mins(10);

/// Too late for the earlier ticks of both jobs.
const START: Duration = Duration::from_secs(1_000);
const NIGHTS: [u64; 5] = [1_200, 1_800, 2_400, 3_000, 3_600];
const END: Duration = Duration::from_secs(3_650);
