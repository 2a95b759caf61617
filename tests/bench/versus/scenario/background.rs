//! Measures how many round trips a call takes when a single task releases in the background. A
//! round trip is taken as half of a raw acquire and release; `PING` is shown for comparison.

use super::{LEASE, with_contestant};
use crate::bench::Bench;
use crate::clock::now_ns;
use crate::contestant::{Contestant, Name};
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::station;
use crate::statistics::median;

/// The kinds of call that are timed. They take turns in one process, so all see the same load.
#[derive(Clone, Copy)]
enum Call {
    /// The cheapest round trip on this kind of connection.
    Ping,
    /// Two round trips: a lock and its release, by hand.
    Raw,
    /// The default: the call returns when its lock is released.
    Awaited,
    /// Reuses one key, so each call sends the previous call's release ahead of its own request.
    /// This takes two round trips if a round trip is as short as the wake-ups at its ends.
    SameKey,
    /// A key that was not used before.
    NewKey,
}

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    let mut figures = Figures::new(scenario);
    let turns = bench.options.pick(200, 50);
    let name = Name::Distlock;
    bench.take_turns_of(5, &[name], |bench, name, round| {
        let outcome = round.run(bench, &[bench.job(scenario, name).with("turns", turns)]);
        if outcome.commands.is_some() {
            return;
        }
        let trip_ns = outcome.sum(Call::Raw.text()) / 2.0;
        figures.add(name, "round trip p50 µs", trip_ns / 1e3);
        for call in [Call::Ping, Call::Awaited, Call::SameKey, Call::NewKey] {
            let metric = format!("{} p50, round trips", call.text());
            figures.add(name, &metric, outcome.sum(call.text()) / trip_ns);
        }
    });
    let metric = format!("{} p50, round trips", Call::NewKey.text());
    let value = figures.value(name, &metric);
    figures.judge(metric, value, Limit::AtMost(1.15));
    figures.print();
}

pub(super) fn work(job: &Job) {
    let (turns, url) = (job.setting("turns"), job.url.clone());
    with_contestant(job, |contestant| async move {
        let raw = Contestant::connect(Name::Raw, &url, LEASE).await;
        // Run on a worker thread, as a server's tasks do.
        let task = tokio::spawn(async move {
            take_turns(&contestant, &raw, 3).await;
            station::ready();
            for (call, times) in take_turns(&contestant, &raw, turns).await {
                station::report(call.text(), &[median(&times)]);
            }
        });
        task.await.expect("no panic");
    });
}

async fn take_turns(locks: &Contestant, raw: &Contestant, turns: u64) -> [(Call, Vec<f64>); 5] {
    let (Contestant::Distlock(locks), Contestant::Raw(raw)) = (locks, raw) else {
        unreachable!("the job names distlock")
    };
    let mut timed = Call::ALL.map(|call| (call, Vec::new()));
    let mut new_key = FIRST_NEW_KEY;
    for _ in 0..turns {
        for (call, times) in &mut timed {
            for _ in 0..CALLS_PER_TURN {
                new_key += 1;
                let begun_ns = now_ns();
                match call {
                    Call::Ping => raw.ping().await,
                    Call::Raw => raw.release(raw.hold(new_key).await).await,
                    Call::Awaited => locks.section(0, || ()).await,
                    Call::SameKey => locks.section_released_in_background(0).await,
                    Call::NewKey => locks.section_released_in_background(new_key).await,
                }
                times.push((now_ns() - begun_ns) as f64);
            }
        }
    }
    timed
}

impl Call {
    const ALL: [Self; 5] = [Self::Ping, Self::Raw, Self::Awaited, Self::SameKey, Self::NewKey];

    const fn text(self) -> &'static str {
        match self {
            Self::Ping => "ping",
            Self::Raw => "raw",
            Self::Awaited => "awaited",
            Self::SameKey => "same-key",
            Self::NewKey => "new-key",
        }
    }
}

const CALLS_PER_TURN: u64 = 50;
const FIRST_NEW_KEY: u64 = 1 << 20;
