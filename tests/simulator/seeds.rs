//! Fixed seeds of the simulator. `.ci/run simulator` tries fresh ones.

use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use distlock::__simulator::OwnerEvent::{ReleaseBegins, TakeBegins, TakeEnds};
use simulator::{
    Fleet, Interruption, Liveness, ReleaseOrder, Rewrite, Rule, Run, Scenario, StoreKind,
    check_recovery, check_shutdown,
};

#[test]
fn no_rule_is_broken_on_the_memory_store() {
    expect_no_breach(StoreKind::Memory, 0..40);
}

#[test]
fn no_rule_is_broken_on_redis() {
    expect_no_breach(StoreKind::Redis, 0..20);
}

#[test]
fn no_rule_is_broken_on_the_memory_store_with_more_seeds() {
    expect_no_breach(StoreKind::Memory, 40..400);
}

#[test]
fn no_rule_is_broken_on_redis_with_more_seeds() {
    expect_no_breach(StoreKind::Redis, 20..200);
}

#[test]
fn every_call_is_served_that_the_store_has_capacity_for() {
    let mut required = 0;
    for outcome in (0..100).map(Liveness::check) {
        assert!(outcome.failure.is_none(), "{}", outcome.failure.unwrap_or_default());
        required += outcome.required;
    }
    assert!(required > 10_000, "only {required} calls had to be served");
}

#[test]
fn load_is_served_again_after_a_burst_or_a_stall() {
    expect_recovery(0..4);
}

#[test]
fn load_is_served_again_after_a_burst_or_a_stall_with_more_seeds() {
    expect_recovery(4..40);
}

#[test]
fn fleet_keeps_its_locks_when_all_connections_end() {
    expect_no_loss(Interruption::ProxyRestart, &[(8, 5)]);
}

#[test]
fn fleet_keeps_its_locks_when_the_server_has_also_lost_its_scripts() {
    expect_no_loss(Interruption::Failover, &[(20, 5)]);
}

#[test]
fn fleet_keeps_its_locks_when_the_server_stalls() {
    expect_no_loss(Interruption::Stall, &[(16, 5)]);
}

#[test]
fn fleet_of_100_clients_keeps_its_locks() {
    expect_no_loss(Interruption::ProxyRestart, &[(100, 64), (100, 5)]);
    expect_no_loss(Interruption::Failover, &[(100, 64)]);
    expect_no_loss(Interruption::Stall, &[(100, 64)]);
}

#[test]
fn shutdown_keeps_its_promises_behind_a_backlog() {
    let failures: Vec<_> = (0..80).filter_map(|seed| check_shutdown(seed).err()).collect();

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn liveness_survives_a_failed_waiter() {
    expect_short_delays(0..16);
}

#[test]
fn liveness_survives_a_failed_waiter_with_more_seeds() {
    expect_short_delays(16..100);
}

/// Each of these seeds has a lease of ten minutes or an hour.
#[test]
fn no_rule_is_broken_with_long_leases() {
    for store in [StoreKind::Memory, StoreKind::Redis] {
        for run in (403..1_000).step_by(10).map(|seed| Run::new(seed, store)) {
            assert!(run.play().breach.is_none(), "{}", run.explain());
        }
    }
}

/// In this run, a release fails in the poll that sends it, and only its retry frees the lock.
#[test]
fn a_release_that_fails_immediately_is_retried() {
    let run = Run::new(133, StoreKind::Redis);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

/// In these runs, the reply to an early confirmation overtakes the reply to a contend for a shorter lease.
#[test]
fn hold_does_not_begin_with_the_longer_lease_of_another_waiter() {
    for run in [16_736, 196_273_184].map(|seed| Run::new(seed, StoreKind::Redis)) {
        assert!(run.play().breach.is_none(), "{}", run.explain());
    }
}

/// Without the client's pause, each of these runs has two holders after Redis has restarted.
#[test]
fn no_function_begins_beside_a_holder_from_before_a_restart() {
    for run in [38, 83, 434, 443, 614].map(|seed| Run::new(seed, StoreKind::Redis)) {
        assert!(run.play().breach.is_none(), "{}", run.explain());
    }
}

/// In these runs, a `max_hold` or a shutdown stops a helper task that waits in a locked call.
#[test]
fn key_may_stay_locked_after_a_helper_is_stopped_in_a_call() {
    for run in
        [Run::new(1_914_749_775, StoreKind::Redis), Run::new(1_914_748_079, StoreKind::Memory)]
    {
        assert!(run.play().breach.is_none(), "{}", run.explain());
    }
}

/// In this run, a tick is cut off just after the last user has ended.
#[test]
fn key_of_a_tick_that_is_cut_off_last_is_freed() {
    let run = Run::new(1_914_744_828, StoreKind::Redis);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

/// In this run, the work in a guard's scope is dropped while a nested call waits for another key.
#[test]
fn nested_call_that_has_entered_a_key_may_begin_after_its_caller_is_cut_off() {
    let run = Run::new(1_914_743_751, StoreKind::Memory);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

/// In this run, a holder hands over a lock that was freed by force before the waiter's call began.
#[test]
fn hand_over_of_a_lock_that_was_freed_by_force_may_fail_the_waiter() {
    let run = Run::new(1_914_754_450, StoreKind::Redis);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

/// In these runs, an acquire arrives 14 to 19 s after its owner's release, and its lock stays for over 12 s.
#[test]
fn lock_of_a_late_acquire_may_stay_for_as_long_as_it_was_late() {
    for run in [
        Run::new(2_897_269_867, StoreKind::Redis),
        Run::new(2_897_280_356, StoreKind::Memory),
        Run::new(2_897_319_016, StoreKind::Memory),
    ] {
        assert!(run.play().breach.is_none(), "{}", run.explain());
    }
}

/// In this run, a slow store answers earlier requests for 6 s after its connection has lost the last one.
#[test]
fn lost_request_may_time_out_only_after_the_replies_to_earlier_ones() {
    let run = Run::new(2_897_258_126, StoreKind::Memory);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

/// In this run, a process freezes between the end of a connection and the failure of a request on it.
#[test]
fn freeze_of_the_process_is_no_outage_of_the_store() {
    let run = Run::new(2_897_266_054, StoreKind::Memory);

    assert!(run.play().breach.is_none(), "{}", run.explain());
}

#[test]
fn a_seed_repeats_exactly_also_on_another_thread() {
    for store in [StoreKind::Memory, StoreKind::Redis] {
        let traces = move || (0..10).map(|seed| Run::new(seed, store).trace()).collect::<Vec<_>>();

        let (first, second) = (traces(), thread::spawn(traces).join().unwrap());

        for (first, second) in first.iter().zip(&second) {
            first.trace.iter().zip(&second.trace).for_each(|(one, other)| assert_eq!(one, other));
            assert_eq!((first.steps, first.trace.len()), (second.steps, second.trace.len()));
        }
    }
}

#[test]
fn a_script_that_renews_for_too_short_is_noticed_and_explained() {
    let rewrite = Rewrite { from: "lease_ms, 'GT'".to_owned(), to: "1".to_owned() };
    let mut runs = (0..50)
        .map(|seed| Run { rewrite: Some(rewrite.clone()), ..Run::new(seed, StoreKind::Redis) });

    let failed = runs.find(|run| run.play().breach.is_some_and(|it| it.rule == Rule::Belief));

    let (text, seed) = failed.map(|run| (run.explain(), run.seed)).unwrap();
    assert!(text.contains("believes in") && text.ends_with(&format!("--seed {seed}")), "{text}");
}

#[test]
fn a_release_before_the_end_of_an_acquire_is_noticed() {
    let is_noticed = |events: &[_]| {
        let (mut order, owner) = (ReleaseOrder::default(), Arc::from("owner"));
        events.iter().for_each(|event| order.see(&owner, *event));
        order.breach().is_some()
    };

    assert!(!is_noticed(&[TakeBegins, TakeEnds, ReleaseBegins, ReleaseBegins]));
    assert!(is_noticed(&[TakeBegins, TakeBegins, TakeEnds, ReleaseBegins]));
    assert!(is_noticed(&[ReleaseBegins, TakeBegins]));
}

fn expect_no_breach(store: StoreKind, seeds: Range<u64>) {
    let runs = seeds.end - seeds.start;
    let mut bodies = 0;
    for run in seeds.map(|seed| Run::new(seed, store)) {
        let report = run.play();
        assert!(report.breach.is_none(), "{}", run.explain());
        bodies += report.bodies;
    }
    assert!(bodies > 5 * runs, "only {bodies} bodies ran");
}

fn expect_recovery(seeds: Range<u64>) {
    let failures: Vec<_> = seeds.filter_map(|seed| check_recovery(seed).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Each of the `fleets` is a number of clients, and the megabits per second of their link.
fn expect_no_loss(interruption: Interruption, fleets: &[(usize, u64)]) {
    let fleets = fleets.iter().map(|&(clients, megabits)| Fleet { clients, megabits });
    let failures: Vec<_> = fleets.filter_map(|fleet| fleet.check(interruption).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn expect_short_delays(seeds: Range<u64>) {
    for store in [StoreKind::Memory, StoreKind::Redis] {
        let mut delayed = 0;
        for seed in seeds.clone() {
            let run = Run { scenario: Scenario::FailedWaiter, ..Run::new(seed, store) };
            let report = run.play();
            assert!(report.breach.is_none(), "{}", run.explain());
            delayed += u64::from(report.longest_idle >= Duration::from_millis(500));
        }
        assert!(delayed > (seeds.end - seeds.start) / 4, "only {delayed} failures cost anything");
    }
}
