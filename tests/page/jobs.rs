//! In a browser: each job is one row, and its marks have none.

use std::time::{Duration, SystemTime};

use distlock::{LockKey, lock_key};

use crate::in_browser::two_clients;
use crate::operating::{open, text};
use crate::page_of;

const HOUR: Duration = Duration::from_hours(1);
const ROWS: &str = "[...document.querySelectorAll('tr.job .key')].map(it => it.innerText).join()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undone_job_is_a_problem_above_sixty_finished_ones_and_is_found_by_key_and_state() {
    let [here, elsewhere] = two_clients();
    let job =
        |key: String, tick| elsewhere.job(LockKey::verbatim(key)).at(tick).__clock(move || tick);
    for number in 0..60 {
        job(format!("a{number}"), SystemTime::now()).run_once(async |_| ()).await.unwrap();
    }
    let failing = job("invoices".into(), SystemTime::now() - 2 * HOUR).until_done(HOUR);
    failing.run_once(async |_| Err::<(), _>("no database")).await.unwrap();
    let _held = elsewhere.lock(lock_key!("stock")).acquire().await.unwrap();

    let mut browser = open(page_of(&here), 1).await;

    browser.resize(1280);
    browser.wait_for(&format!("{ROWS}.startsWith('invoices,a0,')"));
    assert_eq!(text(&mut browser, "problems"), "1 problem");
    assert!(text(&mut browser, "jobs").contains("done by web-2:17"));
    assert_eq!(browser.value("element('locks').getBoundingClientRect().top < innerHeight"), true);
    assert_eq!(browser.value("[...jobGroups.values()].some(it => !it.stop.hidden)"), false);
    for (typed, found) in [("undone", "invoices"), ("a59", "a59")] {
        browser.value(&format!("element('search').value = '{typed}'; search()"));
        browser.wait_for(&format!("{ROWS} === '{found}'"));
    }
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}
