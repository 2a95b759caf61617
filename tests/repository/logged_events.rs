//! The manual's table of log events is complete, and gives each event its level.

use std::fs;

use testkit::repository;

#[test]
fn page_on_metrics_lists_every_log_event() {
    let events = events();

    let mut unlisted = LISTED.to_vec();
    for (function, level) in &events {
        let at = unlisted.iter().position(|(listed, _)| listed == function);
        let at = at.unwrap_or_else(|| panic!("add the event of {function} to metrics.md and here"));
        let (_, words) = unlisted.remove(at);
        assert!(rows_of(level).contains(words), "metrics.md has no {level} event {words:?}");
    }
    assert!(unlisted.is_empty(), "these events are no longer logged: {unlisted:?}");
}

/// The function and the level of each `event!` in `observe/telemetry/`.
fn events() -> Vec<(String, String)> {
    let mut events = Vec::new();
    for file in fs::read_dir(repository().join("runtime/src/observe/telemetry")).unwrap() {
        let source = fs::read_to_string(file.unwrap().path()).unwrap();
        for function in source.split(" fn ").skip(1) {
            let name = function.split(['(', '<']).next().unwrap();
            for event in function.split("event!(").skip(1) {
                let (level, _) = event.split_once(',').unwrap();
                events.push((name.to_owned(), level.trim().to_owned()));
            }
        }
    }
    events
}

/// The rows of the table from the one that names `level` up to the next level.
fn rows_of(level: &str) -> String {
    let page = fs::read_to_string(repository().join("runtime/docs/metrics.md")).unwrap();
    let (_, rows) = page.split_once(&format!("\n| `{level}` |")).unwrap();
    let table = rows.split("\n\n").next().unwrap();
    table.split("\n| `").next().unwrap().to_owned()
}

/// For each event, the function that logs it, and words with which the page describes it. The
/// events of one function are in the order of its source.
const LISTED: &[(&str, &str)] = &[
    ("acquired", "a lock was acquired"),
    ("ambiguous_placeholder", "key is ambiguous"),
    ("at_with_another_schedule", "combines `at` with another schedule"),
    ("braces_in_route_key", "braces instead of a placeholder"),
    ("clock_set_back", "clock was set back"),
    ("cron_in_doubt", "expression that is ambiguous"),
    ("cron_step_oversized", "a step larger than its field"),
    ("duty_abandoned", "`run` ends with an error"),
    ("early_confirmation_failed", "`early_confirm` does not work"),
    ("ended", "given up at shutdown"),
    ("ended", "a lock was lost"),
    ("error_replaced", "a permanent error"),
    ("error_replaced", "instead of the error `ShutDown`"),
    ("first_attempt_failed", "failed its first attempt"),
    ("following", "follows"),
    ("function_dropped", "cancelled before it finished"),
    ("ignored_parameters", "URL parameters are ignored"),
    ("job_cannot_work", "refuses a job at its start"),
    ("job_has_clients_max_hold", "inherits `max_hold`"),
    ("job_started", "A job has started"),
    ("job_unreachable", "a job cannot reach the store"),
    ("key_function_failed", "a key function rejected"),
    ("leader_unreachable", "a candidate cannot reach the store"),
    ("leading", "this process leads"),
    ("min_hold_ignored", "different values of `min_hold`"),
    ("nested_call_refused", "shutdown refused a lock"),
    ("no_tick_due", "no tick was due"),
    ("no_tick_left", "no ticks left"),
    ("nodes_on_one_server", "two nodes of a quorum"),
    ("odd_namespace", "invisible characters"),
    ("odd_path", "the URL's path"),
    ("outermost_call_lacks", "the outermost call on its key lacks"),
    ("overloaded", "keeps refusing callers"),
    ("overlong", "far longer than usual"),
    ("release_found_gone", "found the lock gone"),
    ("release_unanswered", "was refused"),
    ("release_unanswered", "a release got no reply"),
    ("released", "acquired or released"),
    ("renewal_failed", "a renewal failed"),
    ("request_rejected", "rejected a request"),
    ("retry_errors_ignored", "`retry_errors` is ignored"),
    ("route_misconfigured", "lock is misconfigured"),
    ("run_may_hang", "a run that may hang"),
    ("runs_unlocked", "a function ran without its lock"),
    ("schema_without_namespace", "selects a schema"),
    ("signal_overruled", "`on_lost` has no effect"),
    ("stepped_down", "no longer leads"),
    ("store_back", "or is back"),
    ("store_lost", "failed without an outage"),
    ("store_lost", "has become unreachable"),
    ("store_too_slow", "too slow for the calls"),
    ("store_warning", "puts locks at risk"),
    ("store_warning", "a node of a cluster"),
    ("store_warning", "read-only by default"),
    ("strict_release_unawaited", "value is not `Send`"),
    ("subscription_failed", "waiters must poll"),
    ("task_refused", "its lock had already ended"),
    ("term_failed", "the work failed"),
    ("term_lost", "a leader lost its lock"),
    ("tick_failed", "the work failed"),
    ("tick_served", "a job has run"),
    ("tick_skipped", "skipped ticks"),
    ("ticks_missed", "skipped ticks"),
    ("unannounced", "waiters must poll"),
    ("unmatched_request_handled", "matched no route"),
    ("unreadable_response_timeout", "URL parameters are ignored"),
    ("unreadable_timeout", "URL parameters are ignored"),
];
