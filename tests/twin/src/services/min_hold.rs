//! Calls that `min_hold` keeps apart: refreshes that are skipped, a rate limit, and a backlog.

use tokio::time::Instant;

use crate::instance::Instance;
use crate::time::seconds;
use crate::work::{answer, write};

pub(super) async fn serve(it: Instance) {
    it.arrivals(refresh).await;
}

async fn refresh(mut it: Instance) {
    let (program, key, time, asked) = (it.program, it.draw_key(), it.draw_work(), Instant::now());
    let (lock, hold) = (it.lock("refresh", key), program.pace() * program.keys);
    let lock = match program.way {
        "rate" => lock.max_holders(3).min_hold(hold * 2).wait(seconds(5)),
        "backlog" => lock.min_hold(hold).wait(seconds(60)),
        _ => lock.min_hold(hold),
    };
    // The holders of a semaphore may overlap.
    let row = if program.is("rate") { it.rng.u32(..) } else { key };
    let patience = it.draw_patience(program.is("hang-up"));
    answer("served", patience, lock.run(|_| write(row, asked, time))).await;
}
