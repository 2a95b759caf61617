//! Readers beside a few writers, and the holders of a semaphore.

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::figures::add;
use crate::instance::Instance;
use crate::time::{PATIENT, now};
use crate::work::{Unfinished, answer, database, write};

pub(super) async fn serve(mut it: Instance) {
    if it.program.is("looping") {
        join_all((0..5).map(|task| keep_calling(it.fork(), task == 0))).await;
    } else {
        it.arrivals(async |mut it| {
            let is_writer = it.program.is("arriving") && it.rng.u32(..5) == 0;
            if is_writer { update(it).await } else { read(it).await }
        })
        .await;
    }
}

async fn keep_calling(mut it: Instance, is_writer: bool) {
    while it.is_open() && now() < it.program.length() / 2 {
        if is_writer {
            update(it.fork()).await;
            sleep(it.program.pace() * 3).await;
        } else {
            read(it.fork()).await;
            sleep(it.draw_work() / 2).await;
        }
    }
}

async fn update(mut it: Instance) {
    let (key, time, asked) = (it.draw_key(), it.draw_work(), Instant::now());
    answer("served_writers", PATIENT, it.lock("report", key).run(|_| write(key, asked, time)))
        .await;
}

async fn read(mut it: Instance) {
    let (key, time, asked) = (it.draw_key(), it.draw_work(), Instant::now());
    let lock = it.lock("report", key);
    let lock = if it.program.is("semaphore") { lock.max_holders(3) } else { lock.shared() };
    let read = async |_| {
        let whole = Unfinished::begin("read_start_ms", asked);
        add("overlaps", database(|it| it.writers.contains(&key)));
        sleep(time * 2).await;
        whole.finish();
    };
    answer("served", PATIENT, lock.run(read)).await;
}
