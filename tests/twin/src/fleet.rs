//! One run of a program: its instances start, meet their trouble, and shut down.

use std::convert::Infallible;

use fastrand::Rng;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::runtime::{Builder, Handle, LocalOptions};
use tokio::time::{Instant, sleep, sleep_until};

use crate::figures::{self, Figures, add, add_time};
use crate::instance::Instance;
use crate::program::Program;
use crate::services::Serve;
use crate::time::{self, at, seconds};
use crate::{work, world};

/// `chance` draws the library's random numbers and the network's jitter, but not the load.
pub(crate) fn play(program: Program, serve: Serve, chance: u64) -> Figures {
    let mut builder = Builder::new_current_thread();
    // The library runs a user's store in a local task.
    let runtime = builder.enable_time().start_paused(true).build_local(LocalOptions::default());
    let figures = runtime.expect("a runtime without I/O").block_on(async {
        time::start();
        work::start();
        world::start(program, chance);
        let fleet = (0..program.instances).map(|number| host(program, serve, number));
        tokio::join!(join_all(fleet), make_trouble(program));
        let sent = world::requests();
        // Long enough for every lease and every margin for clocks to end.
        sleep(seconds(900)).await;
        add("requests", sent);
        add("late_requests", world::requests() - sent);
        add("keys", world::keys());
        add("tasks", Handle::current().metrics().num_alive_tasks());
        figures::take()
    });
    // Tasks that were dropped with the runtime have counted their work as torn.
    figures::take();
    figures
}

/// Runs one instance under `serve`, and its successor after a deploy.
async fn host(program: Program, serve: Serve, number: u64) {
    let mut rng = Rng::with_seed(program.seed ^ number);
    let deploy = program.length().mul_f64(0.2 + 0.6 * rng.f64());
    let deploy = matches!(program.trouble, "deploy" | "hurry").then_some(deploy);
    let grace = if program.trouble == "hurry" { program.work / 4 } else { seconds(25) };
    for stop in deploy.into_iter().chain([program.length() + program.rest()]) {
        let locks = world::client(&program);
        let stopped_at = at(stop).max(Instant::now());
        let server = |closing| {
            let (locks, rng) = (locks.clone(), rng.fork());
            serve(Instance { program, number, locks, closing, rng })
                .then(async |()| sleep_until(stopped_at).await)
                .map(Ok::<_, Infallible>)
        };
        let served = locks.serve(sleep_until(stopped_at), grace, server).await;
        add("shutdown_errors", served.is_err());
        add_time("shutdown_ms", stopped_at.elapsed());
        sleep(seconds(1)).await;
    }
}

async fn make_trouble(program: Program) {
    let anytime = program.length().mul_f64(0.2 + 0.6 * Rng::with_seed(!program.seed).f64());
    // A job is most vulnerable at a tick.
    sleep(if program.service == "job" { program.first_tick() - program.one_way } else { anytime })
        .await;
    match program.trouble {
        "refusal" => world::refuse_writes(program.refusal()),
        "outage" => world::begin_outage(),
        "loss" => world::lose_data(),
        _ => {}
    }
}
