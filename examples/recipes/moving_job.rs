use std::time::Duration;

use distlock::jobs::{Job, Tick, TickOutcome, WorkOutput};

/// The work of the old store's job. It fails if the run under `new` fails or is skipped.
async fn tick_in<W: WorkOutput>(
    new: Job,
    tick: Tick,
    max_lateness: Duration,
    work: impl AsyncFnOnce(Tick) -> W,
) -> Result<(), String> {
    match new.at(tick.instant()).max_lateness(max_lateness).run_once(|tick| work(tick)).await {
        Ok(TickOutcome::Done | TickOutcome::Elsewhere) => Ok(()),
        other => Err(format!("in the new store: {other:?}")),
    }
}
