//! After an outage, calls are served again soon, whatever the store must do to come back.

use std::future::pending;
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use distlock::store::BoxError;
use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::gated::{Gate, builder_behind, client_behind};
use crate::mock::{Server, reset};
use crate::paused::{paused, paused_with_seed};
use crate::{key, ms, secs};

/// A pool that connects within a request, and starts over if that request is dropped.
struct Pool {
    is_closed: AtomicBool,
    steps: Vec<Duration>,
}

impl Gate for Pool {
    async fn pass(&self) -> Result<impl Send, BoxError> {
        if self.is_closed.load(SeqCst) {
            for step in &self.steps {
                sleep(*step).await;
            }
            self.is_closed.store(false, SeqCst);
        }
        Ok(())
    }
}

#[test]
fn store_recovers_if_each_step_of_connecting_fits_the_response_timeout() {
    for steps in [vec![ms(350); 4], vec![ms(900); 2], vec![ms(900); 6]] {
        paused(async {
            let pool = Arc::new(Pool { is_closed: false.into(), steps: steps.clone() });
            let locks = client_behind(&pool, Server::healthy().store()).await;
            pool.is_closed.store(true, SeqCst);
            let mut served = 0;

            for _ in 0..20 {
                served += usize::from(locks.lock(key("k")).run(async |_| ()).await.is_ok());
            }

            assert!(served >= 18, "{steps:?}: {served}");
        });
    }
}

/// One connection, on which a request that is sent during the `outage` never ends.
struct Connection {
    turn: Semaphore,
    outage: Range<Instant>,
}

impl Gate for Connection {
    async fn pass(&self) -> Result<impl Send, BoxError> {
        let turn = self.turn.acquire().await?;
        if self.outage.contains(&Instant::now()) {
            pending::<()>().await;
        }
        Ok(turn)
    }
}

#[test]
fn outage_of_up_to_six_seconds_loses_no_lock_on_a_store_with_one_connection() {
    let lost = |length: u64| {
        let is_lost = |seed: &u64| {
            paused_with_seed(*seed, async {
                let begins = Instant::now() + secs(5) + ms(seed * 167);
                let outage = begins..begins + secs(length);
                let gate = Arc::new(Connection { turn: Semaphore::new(1), outage });
                // As for a closure that is slow to make the store.
                let builder =
                    builder_behind(&gate, Server::healthy().store()).connect_timeout(secs(10));
                let locks = builder.connect().await.unwrap();
                locks.lock(key("k")).run(|_| sleep(secs(40))).await.is_err()
            })
        };
        (0..20).filter(is_lost).count()
    };

    assert_eq!([lost(3), lost(6)], [0, 0]);
}

/// Refuses all requests during the `outage`, and otherwise those beyond 100 a second.
struct RateLimit {
    outage: Range<Instant>,
    /// The time between two refills.
    step: Duration,
    /// The time of the last refill, and how many requests may still pass.
    left: Mutex<(Instant, u128)>,
}

impl Gate for RateLimit {
    async fn pass(&self) -> Result<impl Send, BoxError> {
        sleep(ms(2)).await;
        let (now, mut left) = (Instant::now(), self.left.lock().unwrap());
        while left.0 + self.step <= now {
            *left = (left.0 + self.step, (left.1 + self.step.as_millis() / 10).min(100));
        }
        left.1 = left.1.checked_sub(1).filter(|_| !self.outage.contains(&now)).ok_or_else(reset)?;
        Ok(())
    }
}

#[test]
fn store_with_a_rate_limit_serves_all_calls_soon_after_an_outage() {
    let (per_second, token_bucket, all_different) = (secs(1), ms(10), u64::MAX);
    // Each call takes two requests, so 20 calls a second use 40 % of the limit. The last case is the worst
    // one, and uses the fifth that the docs of `LockStore` advise.
    for (step, keys, rate) in [
        (per_second, 5, 20),
        (token_bucket, 5, 20),
        (token_bucket, all_different, 20),
        (per_second, all_different, 10),
    ] {
        paused(async {
            let start = Instant::now();
            let outage = start + secs(5)..start + secs(15);
            let limit = RateLimit { outage: outage.clone(), step, left: Mutex::new((start, 100)) };
            let locks = client_behind(&Arc::new(limit), Server::healthy().store()).await;

            let calls = (0..rate * 100).map(|number| {
                let request = locks.lock(key(&format!("k{}", number % keys)));
                tokio::spawn(async move {
                    sleep_until(start + ms(1_000 * number / rate)).await;
                    request.run(async |_| ()).await.is_err().then(Instant::now)
                })
            });
            let failures = join_all(calls).await.into_iter().filter_map(Result::unwrap);

            let failed_for = failures.max().unwrap() - outage.end;
            assert!(failed_for < secs(20), "{step:?}, {keys} keys: {failed_for:?}");
        });
    }
}
