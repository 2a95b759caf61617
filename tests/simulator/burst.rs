//! Bursts of calls and slow servers, on one Redis and on a quorum, in paused time.

use std::time::Duration;

use distlock::{LockError, LockErrorKind};
use simulator::{Call, Calls, Sale, SaleReport, Trouble, keys_locked_after_shutdown};

/// A quorum on fast links, with a light load.
const CALM: Sale = Sale {
    nodes: 3,
    kilobits: 1_000_000,
    clients: 1,
    rate: 40,
    burst: 0,
    calls: Calls::Waiting,
    lease: Duration::from_secs(10),
    trouble: Trouble::None,
};

#[test]
fn one_client_recovers_from_a_burst() {
    for nodes in [1, 3] {
        expect_recovery(Sale { nodes, kilobits: 400, burst: 200, ..CALM });
        expect_recovery(Sale { nodes, kilobits: 400, burst: 700, ..CALM });
    }
}

#[test]
fn fleet_on_a_quorum_recovers_from_a_burst() {
    expect_recovery(Sale { kilobits: 10_000, clients: 20, rate: 500, burst: 3_000, ..CALM });
}

#[test]
fn quorum_serves_every_call_with_one_node_dead_and_one_late() {
    for calls in [Calls::Waiting, Calls::TryLocks] {
        let report = Sale { calls, trouble: Trouble::LateAndDeadNodes(2_000), ..CALM }.play();

        expect_served(&report, |_| true);
    }
}

#[test]
fn try_lock_waits_for_a_late_node_for_twenty_node_timeouts() {
    let trouble = Trouble::LateAndDeadNodes(8_000);
    let report = Sale { calls: Calls::TryLocks, trouble, ..CALM }.play();

    let call = report.calls.iter().find(|call| call.began_ms == 7_000).unwrap();
    assert!(call.outcome.is_err() && (5_000..5_300).contains(&call.took_ms), "{call:?}");
}

#[test]
fn grant_that_arrives_after_its_lease_is_not_used() {
    let (lease, trouble) = (Duration::from_secs(1), Trouble::LateAndDeadNodes(2_000));
    for calls in [Calls::Waiting, Calls::TryLocks] {
        let report = Sale { calls, lease, trouble, ..CALM }.play();

        let unprotected = report.calls.iter().find(|call| matches!(call.outcome, Ok(0 | 1)));
        assert!(unprotected.is_none(), "{unprotected:?}");
        assert!(report.calls.iter().any(|call| call.took_ms > 2_000), "no reply was that late");
    }
}

#[test]
fn late_node_delays_a_split_vote_by_one_node_timeout() {
    let trouble = Trouble::LateNode;
    let report = Sale { clients: 2, calls: Calls::Competing, trouble, ..CALM }.play();

    expect_served(&report, |_| true);
    let longest_ms = report.calls.iter().map(|call| call.took_ms).max().unwrap();
    assert!(longest_ms > 250, "no vote was split");
    assert!(longest_ms < 1_500, "{longest_ms} ms");
}

/// A try-lock needs one node timeout to notice the silence, and then tries once to connect again.
#[test]
fn silent_majority_fails_a_try_lock_within_a_node_timeout_and_a_connect_timeout() {
    let report = Sale { calls: Calls::TryLocks, trouble: Trouble::SilentNodes, ..CALM }.play();

    let during = Vec::from_iter(report.calls.iter().filter(|it| it.began_ms >= Sale::EVENT_MS));
    assert!(!during.is_empty());
    for call in during {
        let kind = call.outcome.as_ref().map_err(LockError::kind);
        assert!(kind == Err(LockErrorKind::Backend) && call.took_ms < 1_300, "{call:?}");
    }
}

/// A request that is sent again needs two round trips, which exceed the `response_timeout`.
#[test]
fn distant_server_serves_every_call_after_its_scripts_were_flushed() {
    let (calls, trouble) = (Calls::ReadTryLocks, Trouble::FlushFarAway);

    let report = Sale { nodes: 1, burst: 100, calls, trouble, ..CALM }.play();

    expect_served(&report, |_| true);
}

#[test]
fn shutdown_waits_for_cancelled_calls_behind_a_backlog() {
    for servers in [1, 3] {
        assert_eq!(keys_locked_after_shutdown(servers).unwrap(), 0, "{servers} servers");
    }
}

/// Every call of the last four seconds must be served.
fn expect_recovery(sale: Sale) {
    expect_served(&sale.play(), |call| call.began_ms >= 8_000);
}

#[track_caller]
fn expect_served(report: &SaleReport, is_required: impl Fn(&Call) -> bool) {
    let required = Vec::from_iter(report.calls.iter().filter(|call| is_required(call)));
    let failed = Vec::from_iter(required.iter().filter(|call| call.outcome.is_err()));
    assert!(
        report.lost == 0 && failed.is_empty() && !required.is_empty(),
        "{} locks were lost, and {} of {} calls failed. The first: {:?}",
        report.lost,
        failed.len(),
        required.len(),
        failed.first()
    );
}
