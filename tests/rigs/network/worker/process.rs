//! The worker's own process: one instance of a service, which uses only the library's public API.

use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, iter};

use distlock::settings::ClientSettings;
use distlock::{LockClient, LockError, LockErrorKind, LockKey};
use tokio::time::sleep;

use super::protocol::{Call, Failure, Hold, Instruction, Load, Order, Report, Startup};
use crate::clock::{now, seconds};

/// Carries out an [`Order`], and the instructions on stdin. The library's log goes to stderr.
pub(crate) fn carry_out(order: &str) -> Result<(), Box<dyn Error>> {
    let Order { settings, startup, loads } = serde_json::from_str(order)?;
    let settings = serde_json::from_value(settings.into())?;
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    let started = runtime.block_on(start(&settings, startup));
    report(&Report::Started(started.as_ref().map(|_| ()).map_err(describe)));
    let locks = started?;

    let spawn = |load| runtime.spawn(repeat(locks.clone(), load));
    let mut tasks: Vec<_> = loads.into_iter().map(spawn).collect();
    for line in io::stdin().lines() {
        match serde_json::from_str(&line?)? {
            Instruction::Start(load) => tasks.push(spawn(load)),
            Instruction::Stop => {
                STOPPED.store(true, Ordering::Relaxed);
                break;
            }
        }
    }
    for task in tasks {
        runtime.block_on(task)?;
    }
    Ok(runtime.block_on(locks.shutdown(seconds(3)))?)
}

async fn start(settings: &ClientSettings, startup: Startup) -> Result<LockClient, LockError> {
    match startup {
        Startup::Build => settings.builder().build(),
        Startup::Connect => settings.builder().connect().await,
        Startup::Migrate => {
            let locks = settings.builder().connect().await?;
            locks.migrate().await?;
            Ok(locks)
        }
    }
}

async fn repeat(locks: LockClient, load: Load) {
    for _ in (0..load.calls.unwrap_or(u64::MAX)).take_while(|_| !is_stopped()) {
        let number = NEXT_CALL.fetch_add(1, Ordering::Relaxed);
        let mut call =
            Call { number, key: load.key.clone(), began: now(), hold: None, outcome: None };
        let outcome = work_under_lock(&locks, &load, &mut call).await;
        call.outcome = Some(outcome.map_err(|error| describe(&error)));
        report(&Report::Call(call));
        sleep(Duration::from_secs_f64(load.pause)).await;
    }
}

async fn work_under_lock(
    locks: &LockClient,
    load: &Load,
    call: &mut Call,
) -> Result<(), LockError> {
    let mut request = locks.lock(LockKey::verbatim(load.key.clone())).name("load");
    if let Some(wait) = load.wait {
        request = request.wait(Duration::from_secs_f64(wait));
    }
    if load.fencing {
        request = request.fencing();
    }
    let work = load.work.map_or(Duration::MAX, Duration::from_secs_f64);
    let running = request.run(|held| async move {
        let token = if load.fencing { Some(held.fencing_token().await?.get()) } else { None };
        let from = now();
        loop {
            let to = now();
            call.hold = Some(Hold { from, to, token });
            report(&Report::Call(call.clone()));
            match work.checked_sub(to - from) {
                Some(left) if !is_stopped() => sleep(left.min(REPORT_EVERY)).await,
                _ => return Ok(()),
            }
        }
    });
    running.await?
}

fn describe(error: &LockError) -> Failure {
    let chain = iter::successors(Some(error as &dyn Error), |&error| error.source());
    Failure {
        text: chain.map(ToString::to_string).collect::<Vec<_>>().join(": "),
        is_busy: error.is_busy(),
        is_lost: matches!(error.kind(), LockErrorKind::Lost { .. }),
    }
}

fn report(report: &Report) {
    println!("{}", serde_json::to_string(report).expect("plain data"));
}

fn is_stopped() -> bool {
    STOPPED.load(Ordering::Relaxed)
}

// Relaxed is enough for both, since neither publishes other data.
static STOPPED: AtomicBool = AtomicBool::new(false);
static NEXT_CALL: AtomicU64 = AtomicU64::new(0);

/// A shorter overlap with a holder that is then cancelled can go unseen.
const REPORT_EVERY: Duration = Duration::from_millis(200);
