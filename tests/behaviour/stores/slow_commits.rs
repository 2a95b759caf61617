//! Locks on a SQL database keep their leases while commits are slow, or rows are locked.
//!
//! These tests use the default timeouts, with margins that a busy machine would use up. So they run only
//! by name: `./tests/run --all --test behaviour -- --ignored slow_commits`.

use std::time::Duration;

use distlock::settings::LockOptions;
use distlock::{LockClient, LockGuard};
use futures_util::future::join_all;
use tokio::time::sleep;

use super::database::Database;
use crate::common::{LockText, ms};

macro_rules! on_each_database {
    ($($name:ident: $database:expr, $options:expr;)*) => {$(
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs an idle machine"]
            async fn no_lock_is_lost_while_commits_take_600_ms() {
                keeps_locks($database, $options, 600, 0).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs an idle machine"]
            async fn no_lock_is_lost_after_a_stall_of_a_slow_disk() {
                tokio::join!(
                    keeps_locks($database, $options, 200, 2_500),
                    keeps_locks($database, $options, 400, 2_500),
                );
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs an idle machine"]
            async fn locked_rows_harm_only_their_own_holds() {
                loses_only_locked_rows($database, $options, 1, [3, 1, 6]).await;
                loses_only_locked_rows($database, $options, 40, [3, 2, 6]).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs an idle machine"]
            async fn rows_that_are_locked_on_and_off_harm_only_their_own_holds() {
                loses_only_busy_rows($database, $options).await;
            }
        }
    )*};
}

on_each_database! {
    postgres: Database::postgres(), LockOptions::new();
    postgres_with_read_locks: Database::postgres(), LockOptions::new().shared();
    postgres_behind_pgbouncer: Database::pooled(), LockOptions::new();
    mysql: Database::mysql(), LockOptions::new();
}

async fn keeps_locks(database: Database, options: LockOptions, commit_ms: u32, stall_ms: u32) {
    let client = database.client().await;
    let mut guards = Vec::new();
    for number in 0..120 {
        let request = client.on(&format!("k{number}")).options(options.clone());
        guards.push(request.acquire().await.unwrap());
        sleep(ms(23)).await;
    }

    database.slow_down(commit_ms).await;
    sleep(ms(5_000)).await;
    database.stall(stall_ms).await;
    sleep(ms(25_000)).await;

    assert_eq!(lost(&guards), [0; 0], "with commits of {commit_ms} ms");
}

/// Of 50 holds, somebody keeps the rows of the first `count` locked.
///
/// The renewals find these rows one after the other. Each costs a wait of 5 ms, and behind a pooler also
/// a round trip. With 40 rows, that can take longer than the 650 ms that a lease of one second leaves
/// for a renewal.
async fn loses_only_locked_rows(
    database: Database,
    options: LockOptions,
    count: usize,
    leases: [u64; 3],
) {
    let guards = fifty_holds(&database, options, leases).await;
    let lock_rows: String = (0..count).map(|at| database.lock_row(&key(at))).collect();

    database.run_and_stay(&format!("BEGIN; {lock_rows}"), ms(10_000)).await;

    assert_eq!(lost(&guards), Vec::from_iter(0..count));
}

/// Of 50 holds, somebody locks and frees the rows of the first few, each in its own rhythm. So a row
/// that a renewal finds free may be locked a moment later. A batch can wait for several of these rows in
/// turn, which a lease of one second does not survive.
async fn loses_only_busy_rows(database: Database, options: LockOptions) {
    let guards = fifty_holds(&database, options, [6, 3, 10]).await;
    let rhythms = [(20, 0), (20, 20), (150, 0), (150, 2), (150, 10), (400, 0), (400, 5), (400, 50)];

    let sessions = rhythms.iter().enumerate().map(async |(at, &(locked_ms, free_ms))| {
        let (lock_row, locked, free) =
            (database.lock_row(&key(at)), database.sleep(locked_ms), database.sleep(free_ms));
        let cycle = format!("BEGIN; {lock_row}{locked}COMMIT; {free}");
        let cycles = 20_000 / (locked_ms + free_ms);
        database.run_and_stay(&cycle.repeat(cycles as usize), Duration::ZERO).await;
    });
    join_all(sessions).await;

    assert_eq!(lost(&guards[rhythms.len()..]), [0; 0]);
}

/// Hold `i` gets a lease of `leases[i % 3]` seconds.
async fn fifty_holds(
    database: &Database,
    options: LockOptions,
    leases: [u64; 3],
) -> Vec<LockGuard> {
    let client = database.client().await;
    let mut guards = Vec::new();
    for (at, lease) in (0..50).zip(leases.into_iter().cycle()) {
        let request = client.on(&key(at)).options(options.clone());
        guards.push(request.lease(Duration::from_secs(lease)).acquire().await.unwrap());
    }
    guards
}

/// The key of one of the [`fifty_holds`].
fn key(at: usize) -> String {
    format!("k{at:02}")
}

fn lost(guards: &[LockGuard]) -> Vec<usize> {
    (0..guards.len()).filter(|at| guards[*at].is_lost()).collect()
}

impl Database {
    async fn client(&self) -> LockClient {
        self.migrate().await;
        LockClient::builder().url(self.url()).connect().await.unwrap()
    }

    /// A statement that sleeps in the server.
    fn sleep(&self, millis: u32) -> String {
        let function = if self.is_mysql() { "SLEEP" } else { "pg_sleep" };
        format!("SELECT {function}({}); ", f64::from(millis) / 1e3)
    }

    /// Makes each transaction that renews a lock sleep once, while it has rows locked.
    async fn slow_down(&self, commit_ms: u32) {
        let seconds = f64::from(commit_ms) / 1e3;
        let statements = match self.is_mysql() {
            // Inside a trigger, `NOW` is the time at which the statement began.
            true => format!(
                "CREATE TABLE stalls (ends DATETIME(6)) ENGINE = MEMORY; \
                 CREATE TRIGGER slow AFTER UPDATE ON distlock_locks FOR EACH ROW \
                 IF NOT @slept <=> NOW(6) THEN SET @slept = NOW(6); \
                 SET @left = (SELECT TIMESTAMPDIFF(MICROSECOND, UTC_TIMESTAMP(6), MAX(ends)) FROM stalls); \
                 DO SLEEP(GREATEST({seconds}, IFNULL(@left / 1e6, 0))); END IF"
            ),
            false => format!(
                "CREATE TABLE public.stalls (ends timestamptz); \
                 CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
                 IF current_setting('slow.slept', true) IS DISTINCT FROM 'yes' THEN \
                 PERFORM set_config('slow.slept', 'yes', true); \
                 PERFORM pg_sleep(greatest({seconds}, extract(epoch FROM max(ends) - clock_timestamp()))) \
                 FROM public.stalls; END IF; RETURN NULL; END $$; \
                 CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON distlock.locks \
                 DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()"
            ),
        };
        self.run_and_stay(&statements, Duration::ZERO).await;
    }

    /// From now on, no commit ends for this long.
    async fn stall(&self, stall_ms: u32) {
        let ends = match self.is_mysql() {
            true => {
                format!("UTC_TIMESTAMP(6) + INTERVAL {stall_ms}000 MICROSECOND")
            }
            false => format!("now() + interval '{stall_ms} ms'"),
        };
        self.run_and_stay(&format!("INSERT INTO stalls VALUES ({ends})"), Duration::ZERO).await;
    }

    /// Runs `statements` in a new session, which ends after `time`.
    async fn run_and_stay(&self, statements: &str, time: Duration) {
        let mut session = self.session().await;
        session.run(statements).await;
        sleep(time).await;
    }
}
