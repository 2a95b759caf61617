//! In a browser: the page stays usable with long keys and many rows, and offers and says only what applies.

use std::time::SystemTime;

use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey, lock_key};
use testkit::RedisServer;

use crate::diagnosis::connected;
use crate::in_browser::two_clients;
use crate::operating::{open, text};
use crate::{page_of, patient};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dialog_and_message_on_a_long_key_leave_their_buttons_in_sight_on_a_phone() {
    let store = MemoryStore::new();
    let [here, elsewhere] = ["web-1:17", "web-2:17"].map(|name| {
        patient(
            LockClient::builder().memory_store(store.clone()).instance(name).max_key_bytes(4096),
        )
    });
    let _held = elsewhere.lock(LockKey::verbatim("k".repeat(2900))).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 1).await;
    browser.resize(390);
    let place = |id| format!("element('{id}').getBoundingClientRect()");
    let is_in_sight = |id| format!("{0}.top >= 0 && {0}.bottom <= innerHeight", place(id));

    browser.value("document.querySelector('#locks button').click()");
    let was_in_sight = ["unlock-title", "confirm"].map(|id| browser.value(&is_in_sight(id)));
    browser.value("unlock()");

    assert!(text(&mut browser, "done").contains("was taken from web-2:17"));
    assert_eq!(browser.value(&format!("{}.height < innerHeight / 2", place("outcome"))), true);
    assert_eq!(browser.value(&is_in_sight("dismiss")), true);
    assert_eq!(was_in_sight, [true; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hold_whose_key_was_deleted_offers_no_unlock() {
    let server = RedisServer::start();
    let _held =
        connected(server.url(), "web-2").await.lock(lock_key!("a")).acquire().await.unwrap();
    let mut browser = open(page_of(&connected(server.url(), "web-1").await), 1).await;
    let has_button = "document.querySelector('#locks button').checkVisibility()";
    browser.wait_for(has_button);

    server.run::<()>(&["DEL", "a"]);

    browser.wait_for("element('locks').textContent.includes('no longer has its hold')");
    assert_eq!(browser.value(has_button), false);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_that_finds_only_a_job_reports_no_miss() {
    let [here, elsewhere] = two_clients();
    let job = elsewhere.job(lock_key!("nightly")).at(SystemTime::now());
    job.run_once(async |_| ()).await.unwrap();
    let mut browser = open(page_of(&here), 0).await;
    browser.wait_for("answer?.complete === true && answer.jobs.length === 1");

    browser.value("element('search').value = 'night'; search()");
    browser.wait_for("element('summary').textContent.startsWith('0 locks of 0')");
    browser.wait_for("element('empty').hidden");

    browser.value("element('search').value = 'other'; search()");
    browser.wait_for("element('empty').innerText === 'No lock or job matches'");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_whose_service_is_down_does_not_say_that_no_lock_is_held() {
    let mut browser = open(page_of(&LockClient::in_memory()), 0).await;
    browser.wait_for("element('empty').textContent === 'No lock is held'");

    browser.value("window.real = fetch; fetch = async () => { throw new TypeError('down') }; 0");

    browser.wait_for("element('trouble').textContent.includes('cannot be reached')");
    assert_eq!(text(&mut browser, "empty"), "Not known");
    browser.value("fetch = real; 0");
    browser.wait_for("element('empty').textContent === 'No lock is held'");
}

/// It checks what keeps such a page fast, since a time would depend on the machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_with_500_rows_lays_out_only_those_in_sight_and_can_still_unlock_and_search() {
    let [here, elsewhere] = two_clients();
    let mut guards = Vec::new();
    for number in 100..601 {
        let key = LockKey::verbatim(format!("k{number}"));
        guards.push(elsewhere.lock(key).acquire().await.unwrap());
    }
    let mut browser = open(page_of(&here), 500).await;
    browser.resize(1280);
    browser.value("element('sort').value = 'key'; search()");
    browser.wait_for("answer.complete && answer.total === 501 && answer.locks[0].key === 'k100'");
    assert!(text(&mut browser, "summary").contains("the first 500 are shown"));

    let is_laid_out = "it => it.main.row.checkVisibility({ contentVisibilityAuto: true })";
    browser.wait_for(&format!("[...groups.values()].filter({is_laid_out}).length < 100"));
    let rows_moved_by_a_refresh = "(async () => {
        let moved = 0;
        new MutationObserver((all) => moved += all.length).observe(element('locks'), { childList: true });
        while (!await load());
        return moved;
    })()";
    assert_eq!(browser.value(rows_moved_by_a_refresh), 0);

    browser.value("groups.get('k599').main.unlock.click(); unlock()");
    assert!(text(&mut browser, "done").starts_with("k599 was taken"));
    browser.value("element('search').value = 'k600'; search()");
    browser.wait_for("[...groups.keys()].join() === 'k600'");
}
