//! Checks for every store: whether locking works, and how fast it is.

use std::error::Error;
use std::time::{Duration, Instant};

use distlock::settings::LockClientBuilder;
use distlock::{LockClient, LockError, LockKey};
use tokio::time::sleep;

use super::finding::Finding;
use super::tokens;
use crate::text::time;

/// Checks that a lock passes from one client to another, and times that and a round trip.
pub(super) async fn check(first: LockClientBuilder, second: LockClientBuilder) -> Vec<Finding> {
    let connecting =
        async { Ok::<_, LockError>((first.connect().await?, second.connect().await?)) };
    let (locks, other) = match connecting.await {
        Ok(clients) => clients,
        Err(error) => {
            let mut findings = vec![Finding::wrong("connection", error.to_string())];
            let skipped = ["locks", "messages", "tokens", "round trip"];
            findings.extend(skipped.map(|what| Finding::not_checked(what, "connecting failed")));
            return findings;
        }
    };
    let key = LockKey::verbatim(format!("{KEYS}{}", locks.instance()));
    let mut findings = match median_hand_over(&locks, &other, &key).await {
        Ok(took) => vec![
            Finding::right("locks", "a test lock was taken, waited for and released"),
            messages(&locks, took),
            tokens::check(&locks, format!("{KEYS}token")).await,
        ],
        Err(error) => vec![
            Finding::wrong("locks", error.to_string()),
            Finding::not_checked("messages", "the test lock failed"),
            Finding::not_checked("tokens", "the test lock failed"),
        ],
    };
    findings.push(round_trip(&locks, &key).await);
    findings
}

/// The median time of three hand-overs, since a busy machine is occasionally slow.
async fn median_hand_over(
    locks: &LockClient,
    other: &LockClient,
    key: &LockKey,
) -> Result<Duration, Box<dyn Error>> {
    let mut times = [Duration::ZERO; 3];
    for time in &mut times {
        *time = hand_over(locks, other, key).await?;
    }
    times.sort();
    Ok(times[1])
}

/// How long it took the second client to get the lock once the first one had released it.
async fn hand_over(
    locks: &LockClient,
    other: &LockClient,
    key: &LockKey,
) -> Result<Duration, Box<dyn Error>> {
    let held = locks.lock(key).acquire().await?;
    let waiting = other.lock(key).acquire();
    tokio::pin!(waiting);
    tokio::select! {
        early = &mut waiting => {
            drop(early?);
            return Err("two clients held one lock concurrently: they do not reach the same store".into());
        }
        queued = until_queued(locks, key) => queued?,
    }
    let start = Instant::now();
    let (released, next) = tokio::join!(held.release(), waiting);
    released?;
    let took = start.elapsed();
    next?.release().await?;
    Ok(took)
}

/// Waits until a client is queued for `key`, or for a fixed time if the store does not list waiters.
async fn until_queued(locks: &LockClient, key: &LockKey) -> Result<(), LockError> {
    for _ in 0..50 {
        sleep(Duration::from_millis(10)).await;
        if locks.inspect(key).await?.waiting_total().is_some_and(|total| total > 0) {
            break;
        }
    }
    // Give the waiter time to subscribe.
    sleep(Duration::from_millis(50)).await;
    Ok(())
}

fn messages(locks: &LockClient, took: Duration) -> Finding {
    let text = format!("a released lock reaches the next waiter after {}", time(took));
    if matches!(locks.address().split(':').next(), Some("mysql" | "mariadb")) {
        return Finding::note(
            "messages",
            format!("{text}: this store sends no notifications, so waiters poll"),
        );
    }
    if took < LATE {
        return Finding::right("messages", format!("{text} at most"));
    }
    let causes = "either waiters get no notification and poll instead, or the store's disk is slow";
    Finding::wrong("messages", format!("{text}: {causes}")).remedy(
        "grant any permissions that the \"rights\" check names. If none are missing, check how long \
         the store's disk takes to flush a write, and see the manual's page for this store",
    )
}

async fn round_trip(locks: &LockClient, key: &LockKey) -> Finding {
    let took = match median_round_trip(locks, key).await {
        Ok(took) => took,
        Err(error) => return Finding::not_checked("round trip", error),
    };
    let text = format!("{:.1} ms", took.as_secs_f64() * 1000.0);
    if took < SLOW {
        return Finding::right("round trip", text);
    }
    Finding::wrong("round trip", format!("{text}: each lock takes at least that long"))
        .remedy("run the programs that take locks closer to the store")
}

async fn median_round_trip(locks: &LockClient, key: &LockKey) -> Result<Duration, LockError> {
    let mut times = Vec::new();
    for _ in 0..9 {
        let start = Instant::now();
        locks.holder(key.clone()).await?;
        times.push(start.elapsed());
        sleep(Duration::from_millis(1)).await;
    }
    times.sort();
    Ok(times[times.len() / 2])
}

/// The prefix of the keys that the checks use. An application's ACL covers them.
pub(super) const KEYS: &str = "distlock:doctor:";

/// The threshold for a slow hand-over. Without messages it takes some tenths of a second.
const LATE: Duration = Duration::from_millis(150);
const SLOW: Duration = Duration::from_millis(20);
