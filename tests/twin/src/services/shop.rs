//! Buyers who each make one sale under a lock. In most ways, some of them hang up. One sale in twenty
//! is slow, and takes up to four times the usual length.

use std::time::Duration;

use distlock::tasks::finish;
use futures_util::FutureExt;
use tokio::time::Instant;

use crate::instance::Instance;
use crate::time::PATIENT;
use crate::work::{answer, write};

pub(super) async fn serve(it: Instance) {
    it.arrivals(buy).await;
}

async fn buy(mut it: Instance) {
    let (program, key, mut time) = (it.program, it.draw_key(), it.draw_work());
    if it.rng.u32(..20) == 0 {
        time = program.work * it.rng.u32(150..400) / 100;
    }
    let mut patience = it.draw_patience(!program.is("plain") && !program.is("try"));
    if program.is("timeout") {
        patience = program.work * 3 + program.one_way * 6;
    } else if program.is("mixed") && it.rng.bool() {
        time /= 20;
    }
    for _ in 0..if program.is("retry") { 3 } else { 1 } {
        let (lock, asked) = (it.lock("stock", key), Instant::now());
        let lock = if program.is("try") { lock.wait(Duration::ZERO) } else { lock };
        let sale = async move {
            if program.is("guard") {
                let guard = lock.acquire().await?;
                guard.scope(write(key, asked, time)).await?;
                return guard.release().await;
            }
            lock.run(|_| write(key, asked, time)).await
        };
        let sale = if program.is("finish") { finish(sale).boxed() } else { sale.boxed() };
        if answer("served", patience, sale).await {
            break;
        }
        patience = PATIENT;
    }
}
