//! The warning about a lost lock names the cause, since it may be all that an operator gets.
//!
//! The operator's rule: two causes that need different remedies never give the same line. For each
//! [cause](Cause), a [child process](instance) holds locks in every way, and loses them. The causes of one
//! store run concurrently, and each test prints its lines.

mod instance;
mod memory;
mod servers;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use testkit::Proxy;
use tokio::time::sleep;

use self::instance::{Instance, LEASE, Report};
use self::servers::{Account, PASSWORD, Servers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Deleted,
    NoWrites,
    PasswordChanged,
    Paused,
    PausedDuringRenewal,
    PausedInOutage,
    PermissionRevoked,
    Refuses,
    Silent,
    Slow,
    TakenOver,
}

impl Cause {
    const ALL: [Self; 11] = [
        Self::Deleted,
        Self::NoWrites,
        Self::PasswordChanged,
        Self::Paused,
        Self::PausedDuringRenewal,
        Self::PausedInOutage,
        Self::PermissionRevoked,
        Self::Refuses,
        Self::Silent,
        Self::Slow,
        Self::TakenOver,
    ];

    fn remedy(self) -> &'static str {
        match self {
            Self::Deleted => "find out what removed the key",
            Self::NoWrites => "make the store writable",
            Self::PasswordChanged => "update the password",
            Self::Paused | Self::PausedDuringRenewal => "keep the process running",
            Self::PausedInOutage => "start the store, and keep the process running",
            Self::PermissionRevoked => "grant the permission",
            Self::Refuses => "start the store",
            // A client cannot tell a reply that comes after its timeout from none.
            Self::Silent | Self::Slow => "make the store answer in time",
            Self::TakenOver => "check the data, since there were two holders",
        }
    }

    fn is_pause(self) -> bool {
        matches!(self, Self::Paused | Self::PausedDuringRenewal | Self::PausedInOutage)
    }

    async fn bring_about(self, account: &Account, instance: &Instance) {
        let fronts = account.fronts();
        let each_front = |fault: fn(&Proxy)| fronts.iter().for_each(|front| fault(front));
        let refuse: fn(&Proxy) = |front| {
            front.refuse();
            front.cut();
        };
        match self {
            Self::Deleted => account.delete_locks().await,
            Self::NoWrites => account.refuse_writes(),
            Self::PasswordChanged => {
                account.change_password().await;
                // Open connections stay authenticated.
                each_front(Proxy::cut);
            }
            Self::Paused => instance.pause_beyond_lease(|| ()).await,
            Self::PausedDuringRenewal => {
                each_front(Proxy::stall);
                // By then, each hold has sent a renewal.
                sleep(LEASE / 3).await;
                instance.pause_beyond_lease(|| each_front(Proxy::heal)).await;
            }
            Self::PausedInOutage => {
                each_front(refuse);
                instance.wait_for_failed_renewals().await;
                instance.pause_beyond_lease(|| ()).await;
            }
            Self::PermissionRevoked => account.revoke_permission().await,
            Self::Refuses => each_front(refuse),
            Self::Silent => each_front(Proxy::blackhole),
            Self::Slow => each_front(|front| front.delay_replies(Duration::from_secs(3))),
            Self::TakenOver => account.give_locks_to_another_owner().await,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn each_remedy_has_its_own_line_on_redis() {
    sweep(&Servers::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn each_remedy_has_its_own_line_on_a_redis_cluster() {
    sweep(&Servers::Cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn each_remedy_has_its_own_line_on_a_quorum() {
    sweep(&Servers::Quorum).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn each_remedy_has_its_own_line_in_the_format_of_redisson() {
    sweep(&Servers::Redisson).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "postgres"), ignore = "needs --features postgres")]
async fn each_remedy_has_its_own_line_on_postgres() {
    sweep(&Servers::postgres().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "mysql"), ignore = "needs --features mysql")]
async fn each_remedy_has_its_own_line_on_mysql() {
    sweep(&Servers::mysql().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "etcd"), ignore = "needs --features etcd")]
async fn each_remedy_has_its_own_line_on_etcd() {
    sweep(&Servers::Etcd).await;
}

async fn sweep(servers: &Servers) {
    let mut accounts = Vec::new();
    for cause in Cause::ALL {
        accounts.extend(servers.account_for(cause).await.map(|account| (cause, account)));
    }

    let reports = join_all(accounts.iter().map(async |(cause, account)| {
        let instance = Instance::start(account, *cause).await;
        cause.bring_about(account, &instance).await;
        (*cause, instance.reports().await)
    }));

    let mut first_with_line = BTreeMap::new();
    for (cause, reports) in reports.await {
        for report in reports {
            let first = *first_with_line.entry(judge_alone(cause, &report)).or_insert_with(|| {
                println!("{cause:?}: {}", report.warning);
                cause
            });
            assert_eq!(
                first.remedy(),
                cause.remedy(),
                "{first:?} and {cause:?}: {}",
                report.warning
            );
        }
    }
}

/// Checks one report. Returns its warning without what differs from run to run.
fn judge_alone(cause: Cause, Report { warning, error }: &Report) -> String {
    let line = warning.split(" distlock.key=").next().unwrap();
    // What becomes of the function depends on the holder, and not on the cause.
    let line = line.split(" distlock.function=").next().unwrap();
    let (opening, detail) = line.split_once(" distlock.error=").unwrap_or((line, ""));
    assert!(!warning.contains(PASSWORD), "{cause:?}: {warning}");
    if let Some(error) = error {
        assert!(error.contains(detail) && !error.contains(PASSWORD), "{warning}\nbut {error}");
    }
    let detail = match detail.strip_prefix("this process was paused") {
        // On a busy machine, any process may notice its loss late.
        Some(rest) if !cause.is_pause() => rest.split_once("; also, ").map_or(detail, |it| it.1),
        // The stalled renewal may have timed out before the pause.
        Some(_) if cause == Cause::PausedDuringRenewal => detail.split("; also, ").next().unwrap(),
        None if cause.is_pause() => panic!("{cause:?} is blamed on the store alone: {warning}"),
        _ => detail,
    };
    // Times, ports and the names of accounts.
    let is_variable = |word: &&str| word.contains(|sign: char| sign.is_ascii_digit());
    let words: Vec<_> = detail.split(' ').filter(|word| !is_variable(word)).collect();
    format!("{opening}: {}", words.join(" "))
}
