//! `ls` and `watch` show each job as one row, and `unlock` says what it does to a job.

use std::future::pending;
use std::time::{Duration, SystemTime};

use distlock::LockKey;
use distlock::jobs::Job;
use distlock::settings::LockOptions;
use serde_json::Value;

use crate::diagnosis::{Service, json, said};
use crate::kit::{Place, output, text, until};
use crate::terminal::Terminal;

const HOUR: Duration = Duration::from_hours(1);

fn job(web: &Service, key: &str) -> Job {
    web.locks.job(LockKey::verbatim(key.to_owned())).at(SystemTime::now())
}

#[test]
fn lock_comes_before_the_worst_ten_jobs_and_an_option_lists_all() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    for number in 10..40 {
        let job = job(&web, &format!("a{number}"));
        web.runtime.block_on(job.run_once(async |_| ())).unwrap();
    }
    // The claim of a daily job with a window of an hour.
    let owner = "web-9;job=86400000,3600000/d16acf4aa62f84f50000539765015a96";
    place.server.run::<()>(&["SET", "invoices:1700000000000", owner, "EX", "600"]);
    web.hold("stock", LockOptions::new());

    let listed = said(&place, "ls");
    let rows: Vec<Vec<_>> = listed.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((rows[1][0], &rows[4][..2], rows.len()), ("stock", &["invoices", "UNDONE"][..], 14));
    assert!(rows[5].ends_with(&["done", "by", "web-1"]), "{listed}");
    assert_eq!(said(&place, "ls --jobs").lines().count(), 1 + 31);
    assert_eq!(said(&place, "ls --jobs --json").lines().count(), 31);
    let undone = json(&place, "ls --jobs --json inv");
    assert!(undone["problem"] == true && undone["undone_ms"][0] == undone["last_tick_ms"]);

    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");
    for shown in ["1 PROBLEM, 1 held, 0 waiting, 31 jobs", "UNDONE", "No run has finished", "stock"]
    {
        terminal.wait_for(shown);
    }
    terminal.press(&"j".repeat(40));
    terminal.wait_for("a39");
    assert!(terminal.text().contains("stock"), "{}", terminal.text());
}

#[test]
fn json_keeps_a_line_for_each_mark_with_the_state_of_its_tick() {
    let place = Place::alone();
    let web = Service::start(&place.server.url(), "web-1");
    let job = job(&web, "tidy");
    web.runtime.block_on(job.run_once(async |_| Err::<(), _>("no database"))).unwrap();
    let claim = json(&place, "ls --json tidy:");
    assert_eq!(
        [&claim["tick"], &claim["state"], &claim["instance"]],
        ["begun, not done", "resting", "web-1"]
    );

    web.runtime.block_on(job.until_done(HOUR).run_once(async |_| ())).unwrap();

    let tick_of = |line: &str| serde_json::from_str::<Value>(line).unwrap()["tick"].clone();
    until("both keys say so", || said(&place, "ls --json").lines().map(tick_of).eq(["done"; 2]));
    let shown = said(&place, &format!("inspect {}", claim["key"].as_str().unwrap()));
    assert!(shown.contains("a tick of the job tidy is done."), "{shown}");
}

#[test]
fn claim_of_an_instance_that_died_before_it_let_go_is_resting() {
    let place = Place::alone();
    let owner = "web-9;job=0,0/d13acf4aa62f84f50000539765015a96";
    place.server.run::<()>(&["SET", "tidy:1800000000000", owner, "EX", "600"]);

    let shown = said(&place, "inspect tidy:1800000000000");

    assert!(shown.starts_with("resting: This is no lock."), "{shown}");
}

#[test]
fn mark_is_deleted_only_after_a_question_that_names_the_harm() {
    let place = Place::alone();
    let web = Service::start(&place.server.url(), "web-1");
    let job = web.locks.job(LockKey::literal("tidy")).every(24 * HOUR).until_done(24 * HOUR);
    web.runtime.block_on(job.run_once(async |_| ())).unwrap();
    web.runtime.spawn(job.run(async |_| ()));
    let keys = |end| place.server.run::<Vec<String>>(&["KEYS", &format!("tidy:*:{end}")]);
    until("the schedule has its key", || !keys("since").is_empty());

    for (end, harm) in [("done", "may run its tick again"), ("since", "may skip the ticks")] {
        let key = keys(end).remove(0);
        let refused = output(&mut place.distlock(&format!("unlock --yes {key}")));
        assert!(
            refused.status.code() == Some(1) && text(&refused.stderr).contains(harm),
            "{refused:?}"
        );
        assert!(keys(end).contains(&key));

        let terminal = Terminal::open(&place);
        terminal.enter(&format!("distlock unlock {key}"));
        terminal.wait_for(harm);
        terminal.wait_for("[y/N]");
    }
}

#[test]
fn watch_and_unlock_name_the_tick_of_a_run_and_until_when_it_can_be_repeated() {
    for (is_until_done, sentence) in [(true, "repeated only until 2"), (false, "is not repeated")] {
        let place = Place::alone();
        let web = Service::start(&place.server.url(), "web-1");
        let job = job(&web, "tidy");
        let job = if is_until_done { job.until_done(HOUR) } else { job };
        web.runtime.spawn(job.run(|_| pending::<()>()));
        let (watch, unlock) = (Terminal::open(&place), Terminal::open(&place));
        watch.enter("distlock watch");
        watch.wait_for("running");

        watch.press("jx");
        unlock.enter("distlock unlock tidy");

        for terminal in [&watch, &unlock] {
            terminal.wait_for("This run is for the tick of 2");
            terminal.wait_for(sentence);
        }
        watch.press("y");
        watch.wait_for("stopped the run on web-1");
    }
}

/// Stores a run of `web-9` for the tick of 2023-11-14 22:13:20 UTC, and the claim of a later tick by `web-8`.
/// Neither answers a roll call. The third digit of `id` says whether the run's instance should.
fn leave_long_run(place: &Place, id: &str) {
    for (key, owner) in [
        ("tidy", format!("web-9;run=1700000000000,3600000/{id}")),
        ("tidy:1700000000000", format!("web-9;job=0,3600000/{id}")),
        ("tidy:4000000000000", "web-8;job=0,3600000/d16bbbbbbbbb84f50000539765015a96".to_owned()),
    ] {
        place.server.run::<()>(&["SET", key, &owner, "EX", "600"]);
    }
}

#[test]
fn run_that_has_outlasted_its_window_is_named_and_no_repair_is_advised() {
    let place = Place::alone();
    leave_long_run(&place, "d10acf4aa62f84f50000539765015a96");

    let job = json(&place, "ls --jobs --json");
    assert_eq!(
        [&job["run_tick_ms"], &job["repeats_until_ms"]],
        [1_700_000_000_000_u64, 1_700_003_600_000]
    );
    assert_eq!([&job["run"]["instance"], &job["last_by"]], ["web-9", "web-8"]);
    let listed = output(&mut place.distlock("ls"));
    let (table, notes) = (text(&listed.stdout), text(&listed.stderr));
    assert!(table.contains("web-9, tick "), "{table}");
    assert!(notes.contains("2023-11-14 22:13:20 UTC") && !notes.contains("epair"), "{notes}");

    let terminal = Terminal::open(&place);
    terminal.enter("distlock unlock tidy");
    terminal.wait_for("window ended at 2023-11-14 23:13:20 UTC");
    terminal.wait_for("[y/N]");
    terminal.enter("y");
    terminal.wait_for("stopped the run on web-9");

    let notes = text(&output(&mut place.distlock("ls")).stderr);
    assert!(notes.contains("Repair it") && notes.contains("#repairing-a-tick"), "{notes}");
}

#[test]
fn silent_run_is_one_row_that_says_so() {
    let place = Place::alone();
    leave_long_run(&place, "d11acf4aa62f84f50000539765015a96");
    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");

    let listed = said(&place, "ls");

    let rows: Vec<Vec<_>> = listed.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!((&rows[1][..2], rows.len()), (&["tidy", "SILENT"][..], 2), "{listed}");
    terminal.wait_for("SILENT");
    terminal.wait_for("1 PROBLEM, 0 held");
}

#[test]
fn hold_whose_key_was_deleted_is_not_offered_for_an_unlock() {
    let place = Place::alone();
    let mut web = Service::start(&place.server.url(), "web-1");
    web.hold("stock", LockOptions::new().lease(HOUR));
    let (watch, unlock) = (Terminal::open(&place), Terminal::open(&place));
    watch.enter("distlock watch");
    watch.wait_for("stock");

    place.server.run::<()>(&["DEL", "stock"]);

    watch.wait_for("NOT RENEWED");
    watch.press("jx");
    unlock.enter("distlock unlock stock");
    watch.wait_for("nothing to unlock");
    unlock.wait_for("nothing to unlock");
}
