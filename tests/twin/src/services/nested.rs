//! Calls of three nested steps, each under a lock of its own. Every tenth call is slow.

use distlock::LockError;
use distlock::settings::OnLost;
use tokio::time::{Instant, sleep};

use crate::instance::Instance;
use crate::time::{PATIENT, ms, seconds};
use crate::work::{Unfinished, answer, write};

pub(super) async fn serve(it: Instance) {
    if !it.program.is("looping") {
        return it.arrivals(order).await;
    }
    while it.is_open() {
        refund(&it).await;
        sleep(ms(10)).await;
    }
}

/// One slow step of a consumer. After a deploy, its successor goes on with the same key.
async fn refund(it: &Instance) {
    let key = it.number as u32;
    let pay =
        |_| it.lock("provider", 0).max_holders(3).run(|_| write(key, Instant::now(), seconds(6)));
    answer("served", PATIENT, async {
        it.lock("refund", key).on_lost(OnLost::Signal).run(pay).await?
    })
    .await;
}

async fn order(mut it: Instance) {
    let (program, key, asked) = (it.program, it.draw_key(), Instant::now());
    let time = it.draw_work() * if it.rng.u32(..10) == 0 { 10 } else { 1 } / 3;
    let mut outer = it.lock("order", key);
    if program.service == "signal" {
        outer = outer.on_lost(OnLost::Signal);
    }
    if program.is("max-hold") {
        outer = outer.max_hold(program.work * 4 + program.one_way * 20);
    }
    let steps = async |_| {
        let whole = Unfinished::begin("call_start_ms", asked);
        for _ in 0..3 {
            let inner = if program.is("same") {
                it.lock("order", key)
            } else if program.is("other") {
                it.lock("ledger", key)
            } else {
                it.lock("provider", 0).max_holders(2)
            };
            inner.run(|_| write(key, Instant::now(), time)).await?;
        }
        whole.finish();
        Ok::<_, LockError>(())
    };
    answer("served", PATIENT, async { outer.run(steps).await? }).await;
}
