//! A worker that calls in a loop, under a timeout. Its fifth call hangs.

use distlock::LockKey;
use tokio::time::{Instant, sleep};

use crate::instance::Instance;
use crate::time::{ms, seconds};
use crate::work::{answer, write};

pub(super) async fn serve(mut it: Instance) {
    let program = it.program;
    for round in 0.. {
        if !it.is_open() {
            break;
        }
        let (key, asked) = (it.number as u32 % program.keys, Instant::now());
        let mut time = it.draw_work();
        let mut limit = program.work * program.gap + program.one_way * 12;
        if program.is("tight") {
            limit = seconds(2 + program.seed % 3);
            time = limit * (50 + (program.seed / 3 % 30) as u32) / 100;
        }
        let step = async || match round {
            4 => sleep(seconds(3_600)).await,
            _ => write(key, asked, time).await,
        };
        let call = async {
            let both = ["task", "other"].map(|name| LockKey::literal(format!("{name}:{key}")));
            match program.way {
                "one-key" | "tight" => it.lock("task", key).run(|_| step()).await,
                "lock-all" => it.locks.lock_all(both).run(|_| step()).await,
                _ => it.lock("task", key).run(|_| it.lock("other", key).run(|_| step())).await?,
            }
        };
        answer("served", limit, call).await;
        sleep(if program.is("tight") { ms(100) } else { program.pace() / 2 }).await;
    }
}
