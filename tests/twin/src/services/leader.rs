//! A leader that relays messages, one after the other.

use std::error::Error;

use distlock::LockKey;
use distlock::jobs::Term;
use tokio::time::Instant;

use crate::figures::add;
use crate::instance::Instance;
use crate::time::ms;
use crate::work::write;

/// The leader goes on in its task, until the instance shuts down.
pub(super) fn start(it: Instance) {
    let (program, leader) = (it.program, it.locks.leader(LockKey::literal("leader:relay")));
    let work = move |term| relay(it.clone(), term);
    if program.is("spawn") {
        leader.spawn(work);
    } else {
        tokio::spawn(leader.run(work));
    }
}

async fn relay(it: Instance, term: Term) -> Result<(), Box<dyn Error + Send + Sync>> {
    let program = it.program;
    add("terms", true);
    for message in 0.. {
        if !program.is("deaf") && term.is_stopping() {
            break;
        } else if program.is("failing") && message == 8 {
            return Err("the work has failed".into());
        }
        let (asked, time) = (Instant::now(), program.work.max(ms(500)));
        if program.is("locking") {
            it.lock("outbox", 0).run(|_| write(0, asked, time)).await?;
        } else {
            write(0, asked, time).await;
        }
        add("served", true);
    }
    Ok(())
}
