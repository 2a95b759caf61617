//! In a browser: a job's row and its dialog state what was read about a run, and predict nothing.

use std::future::pending;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use distlock::jobs::{Job, TickOutcome};
use distlock::{LockClient, LockKey};
use testkit::{Proxy, RedisServer, eventually};

use crate::browser::Browser;
use crate::diagnosis::connected;
use crate::in_browser::two_clients;
use crate::operating::{open, text};
use crate::{PATIENCE, page_of};

const HOUR: Duration = Duration::from_hours(1);
/// 2023-11-14 22:13:20 UTC: the window of this tick has ended.
const PAST: u64 = 1_700_000_000;
/// 2096-10-02 07:06:40 UTC: this tick stays young, however slow the machine is.
const FUTURE: u64 = 4_000_000_000;

const STOP: &str = "document.querySelector('#jobs button')";
const STATE: &str = "document.querySelector('#jobs .state')?.textContent";

fn at(second: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(second)
}

/// A job with one tick, at which its clock has stopped.
fn job(locks: &LockClient, tick: SystemTime) -> Job {
    // A run learns that it was stopped at its next renewal.
    let job = locks.job(LockKey::literal("nightly")).lease(Duration::from_secs(30));
    job.at(tick).__clock(move || tick)
}

/// Opens the dialog, and returns its text.
fn ask(browser: &mut Browser) -> String {
    browser.wait_for(&format!("{STOP}?.checkVisibility() === true"));
    browser.value(&format!("{STOP}.click()"));
    text(browser, "unlock")
}

/// Confirms the dialog, and returns the message after it.
fn confirm(browser: &mut Browser) -> String {
    browser.value("unlock()");
    text(browser, "done")
}

/// Changes each answer of the service by a statement on `data`.
fn edit_answers(browser: &mut Browser, statement: &str) {
    browser.value(&format!(
        "const real = request;
         request = async (...all) => {{ const data = await real(...all); {statement}; return data; }}"
    ));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_and_dialog_name_the_tick_that_runs_although_the_next_is_claimed() {
    let [here, elsewhere] = two_clients();
    tokio::spawn(job(&elsewhere, at(PAST)).until_done(HOUR).run(|_| pending::<()>()));
    let is_held = async || here.holder(LockKey::literal("nightly")).await.unwrap().is_some();
    eventually("the first tick runs", PATIENCE, is_held).await;
    tokio::spawn(job(&here, at(FUTURE)).until_done(HOUR).run(|_| pending::<()>()));
    let mut browser = open(page_of(&here), 0).await;
    browser.wait_for("element('jobs').innerText.includes('begun by web-1:17')");
    browser.wait_for("answer.jobs[0].state === 'undone'");

    let run = browser.value("document.querySelector('#jobs .holder').innerText").to_string();
    assert!(run.contains("web-2:17") && run.contains("2023-11-14 22:13:20 UTC"), "{run}");
    let row = text(&mut browser, "jobs");
    assert!(!row.contains("epair") && !row.contains("1970"), "{row}");

    for told in [ask(&mut browser), confirm(&mut browser)] {
        assert!(told.contains("the tick of 2023-11-14 22:13:20 UTC"), "{told}");
        assert!(told.contains("window ended at 2023-11-14 23:13:20 UTC"), "{told}");
        assert!(!told.contains("lock") && !told.contains("caller"), "{told}");
    }
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dialog_names_the_end_of_the_window_and_notices_when_it_passes() {
    let [here, elsewhere] = two_clients();
    tokio::spawn(job(&elsewhere, at(FUTURE)).until_done(HOUR).run(|_| pending::<()>()));
    let mut browser = open(page_of(&here), 0).await;

    let question = ask(&mut browser);
    assert!(question.contains("only until 2096-10-02 08:06:40 UTC"), "{question}");
    assert!(!question.contains("will"), "{question}");

    edit_answers(&mut browser, &format!("data.now_ms = {}", (FUTURE + 3600) * 1000));
    browser.wait_for("element('unlock').innerText.includes('window ended at 2096-10-02 08:06:40')");
    assert!(confirm(&mut browser).contains("is not repeated"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_run_without_until_done_ends_and_leaves_its_job_idle() {
    let [here, elsewhere] = two_clients();
    let job = job(&elsewhere, at(PAST));
    let run = tokio::spawn(async move { job.run_once(|_| pending::<()>()).await });
    let mut browser = open(page_of(&here), 0).await;

    let question = ask(&mut browser);
    browser.wait_for("element('empty').textContent === 'No other lock is held'");
    for told in [question, confirm(&mut browser)] {
        assert!(told.contains("no until_done, so a stopped tick is not repeated"), "{told}");
    }

    assert_eq!(run.await.unwrap().unwrap(), TickOutcome::Failed);
    browser.wait_for(&format!("{STATE} === 'idle' && {STOP}.hidden"));
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tick_of_a_run_without_a_note_is_unknown() {
    let [here, elsewhere] = two_clients();
    let failing = job(&elsewhere, at(FUTURE)).until_done(HOUR);
    failing.run_once(async |_| Err::<(), _>("no database")).await.unwrap();
    // As a run of an earlier release holds it.
    let run = elsewhere.lock(LockKey::literal("nightly")).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 0).await;

    let question = ask(&mut browser);

    assert!(question.contains("tick of this run is unknown"), "{question}");
    assert!(text(&mut browser, "jobs").contains("tick unknown"));
    run.release().await.unwrap();
    assert!(confirm(&mut browser).starts_with("Nothing was changed: the run of nightly"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undone_row_counts_its_ticks_links_to_the_manual_and_is_cleared_by_repairs() {
    let [here, elsewhere] = two_clients();
    let jobs =
        [PAST - 2, PAST - 1, PAST].map(|it| (at(it), job(&elsewhere, at(it)).until_done(HOUR)));
    for (_, job) in &jobs {
        job.run_once(async |_| Err::<(), _>("no database")).await.unwrap();
    }
    let mut browser = open(page_of(&here), 0).await;
    browser.wait_for(&format!("{STATE} === 'undone'"));

    let row = text(&mut browser, "jobs");
    assert!(row.contains("the tick of 2023-11-14 22:13:20 UTC, nor 2 earlier ticks"), "{row}");
    let link = "document.querySelector('#jobs .explanation a')";
    assert_eq!(browser.value(&format!("{link}.text + {link}.hash")), "Repair#repairing-a-tick");
    assert!(include_str!("../../runtime/docs/jobs.md").contains("# Repairing a tick\n"));

    for (tick, job) in jobs {
        assert_eq!(job.run_for(tick, async |_| ()).await.unwrap(), TickOutcome::Done);
    }
    browser.wait_for(&format!("{STATE} === 'idle' && document.title === 'Locks'"));
    assert!(!text(&mut browser, "jobs").contains("Repair"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn title_counts_an_overdue_job_which_is_no_problem_even_during_a_search() {
    let [here, elsewhere] = two_clients();
    let job = elsewhere.job(LockKey::literal("nightly")).every(Duration::from_secs(100));
    job.__clock(|| at(PAST)).run_once(async |_| ()).await.unwrap();
    let mut browser = open(page_of(&here), 0).await;
    browser.wait_for(&format!("{STATE} === 'overdue'"));

    assert_eq!(browser.value("document.title"), "1 overdue job - Locks");
    assert_eq!(text(&mut browser, "problems"), "");
    let row = text(&mut browser, "jobs");
    assert!(row.contains("tick of 2023-11-14 22:15:00 UTC") && row.contains("long run"), "{row}");

    browser.value("element('search').value = 'other'; search()");
    browser.wait_for("answer.jobs.length === 0");
    assert_eq!(browser.value("document.title"), "1 overdue job - Locks");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_run_is_one_silent_row_and_its_young_tick_is_then_unfinished() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let worker = connected(proxy.url(), "web-2").await;
    let job = job(&worker, at(FUTURE)).until_done(HOUR).lease(PATIENCE);
    tokio::spawn(job.run(|_| pending::<()>()));
    let mut browser = open(page_of(&connected(server.url(), "web-1").await), 0).await;
    // Its age shows that the worker has answered a roll call.
    browser.wait_for(&format!("{STATE} === 'running' && answer.jobs[0].run.age_ms !== null"));

    proxy.stall();

    browser.wait_for(&format!("{STATE} === 'silent'"));
    assert_eq!(browser.value("document.querySelectorAll('tbody').length"), 1);
    assert_eq!(browser.value("document.title"), "1 problem - Locks");
    assert!(text(&mut browser, "jobs").contains("web-2 does not answer"));
    browser.value("element('search').value = 'silent'; search()");
    browser.wait_for("element('summary').textContent.startsWith('0 locks of 0')");
    assert_eq!(browser.value(STATE), "silent");

    // As the end of its lease does.
    server.run::<()>(&["DEL", "nightly"]);

    browser.value("element('search').value = ''; search()");
    browser.wait_for(&format!("{STATE} === 'unfinished'"));
    assert!(text(&mut browser, "jobs").contains("only until 2096-10-02 08:06:40 UTC"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn note_that_appears_does_not_move_the_button_that_stops_a_run() {
    let [here, elsewhere] = two_clients();
    tokio::spawn(job(&elsewhere, at(PAST)).run(|_| pending::<()>()));
    let mut browser = open(page_of(&here), 0).await;
    browser.resize(1280);
    browser.value("window.note = ''");
    edit_answers(&mut browser, "data.note = window.note");
    browser.wait_for(&format!("{STOP}?.checkVisibility() === true && element('note').hidden"));
    let top = format!("{STOP}.getBoundingClientRect().top");
    let before = browser.value(&top);

    browser.value("window.note = 'It is not yet known whether all holders are alive.'");

    browser.wait_for("!element('note').hidden");
    assert_eq!(browser.value(&top), before);
}
