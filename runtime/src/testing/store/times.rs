//! Checks that a record ends, and not too early. A slow machine cannot make an end seem early.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::probe::Promise::{LastsAsAsked, OneRecord};
use super::probe::{A, B, Checked, LONG, PATIENCE, Probe, new_key};
use crate::backend::custom::LockStore;

/// A method that sets the end of a record.
#[derive(Clone, Copy)]
pub(super) enum Method {
    Release,
    Renew,
    Take,
}

impl Method {
    pub(super) const ALL: [Self; 3] = [Self::Take, Self::Renew, Self::Release];
}

/// Sets the end of a record by `method` on one store, and watches it on the other.
pub(super) async fn check_end<S: LockStore>(
    one: &Probe<S>,
    other: &Probe<S>,
    method: Method,
) -> Checked {
    let (key, taken_at) = (&new_key(), Instant::now());
    let (asked, first_lease) = match method {
        Method::Release => ("release with a keep of", LONG),
        Method::Renew => ("renew for", SHORT / 2),
        Method::Take => ("take for", SHORT),
    };
    one.take(key, A, first_lease).await?;
    let now = Instant::now();
    let (is_set, set_at) = match method {
        Method::Release => (one.release(key, A, SHORT).await?, now),
        Method::Renew => (one.renew(key, A, SHORT).await?, now),
        Method::Take => (true, taken_at),
    };
    if !is_set {
        // That is right if this machine has stalled for the whole lease.
        return require_lasted(taken_at, "take for", first_lease);
    }

    // `take` and `holder` each have their own test of the end.
    let is_taken_over = matches!(method, Method::Take);
    loop {
        let is_overdue = set_at.elapsed() > SHORT + PATIENCE;
        let has_ended = match is_taken_over {
            true => other.take(key, B, LONG).await?,
            false => other.holder(key).await?.is_none(),
        };
        if has_ended {
            break;
        }
        let breach = format!("after {asked} {SHORT:?}, a record had not ended {PATIENCE:?} later");
        OneRecord.require(!is_overdue, &breach)?;
        sleep(POLL).await;
    }
    require_lasted(set_at, asked, SHORT)?;

    if !is_taken_over {
        OneRecord.require(!other.renew(key, A, LONG).await?, "renew revived an ended record")?;
        OneRecord
            .require(!other.release(key, A, LONG).await?, "release revived an ended record")?;
        OneRecord.require(other.take(key, B, LONG).await?, "take refused a key that had ended")?;
    }
    other.free(key, B).await.map(drop)
}

/// A holder allows for a store whose clock is 1 % fast.
fn require_lasted(since: Instant, asked: &str, time: Duration) -> Checked {
    let lasted = since.elapsed();
    let breach = format!(
        "after {asked} {time:?}, a record ended within {lasted:.1?}; round up, and add a step if the clock has steps"
    );
    LastsAsAsked.require(lasted >= time * 99 / 100, &breach)
}

pub(super) const BETWEEN_STARTS: Duration = Duration::from_millis(250);

/// Nearly two seconds, for a store that rounds a lease down to seconds.
const SHORT: Duration = Duration::from_millis(1900);
const POLL: Duration = Duration::from_millis(50);
