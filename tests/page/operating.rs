//! In a browser: unlocking, pausing and searching say what has happened, and only that.

use std::time::Duration;

use distlock::page::LocksPage;
use distlock::{LockClient, LockKey, lock_key};
use testkit::{Proxy, RedisServer, eventually};

use crate::browser::Browser;
use crate::diagnosis::connected;
use crate::in_browser::{serve, two_clients};
use crate::{PATIENCE, app, page_of};

pub(crate) async fn open(page: LocksPage, rows: usize) -> Browser {
    let address = serve(app(page.allow_unlock())).await;
    let mut browser = Browser::start();
    browser.open(&format!("http://{address}/admin/locks"));
    browser.wait_for(&format!("document.querySelectorAll('tr.lock').length === {rows}"));
    browser
}

/// What an operator can read in the element with this `id`.
pub(crate) fn text(browser: &mut Browser, id: &str) -> String {
    let visible = format!("element('{id}').checkVisibility() ? element('{id}').innerText : ''");
    browser.value(&visible).as_str().unwrap().to_owned()
}

/// Opens the question for the first holder of `key`.
fn ask(browser: &mut Browser, key: &str) {
    let button = format!("document.querySelector('button[aria-label^=\"Unlock {key},\"]')");
    browser.wait_for(&format!("{button} !== null"));
    browser.value(&format!("{button}.focus(); {button}.click()"));
}

const CONFIRM: &str = "element('confirm').click()";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlock_without_an_answer_may_still_happen() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let _held =
        connected(server.url(), "web-2").await.lock(lock_key!("a")).acquire().await.unwrap();
    let here = LockClient::builder().url(proxy.url()).build().unwrap();
    let mut browser = open(page_of(&here), 1).await;
    ask(&mut browser, "a");

    proxy.stall();
    browser.value(CONFIRM);

    browser.wait_for("!element('unlock-trouble').hidden");
    let told = text(&mut browser, "unlock-trouble");
    assert!(told.contains("may still happen") && !told.contains("Nothing"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlock_that_hangs_ends_and_its_late_reply_leaves_another_question_open() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock_all(["a", "b"].map(LockKey::literal)).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 2).await;
    // The reply to an unlock arrives when the test says so, unless the page has given up.
    browser.value(
        "const real = fetch; window.fetch = (url, options) => options.method !== 'POST' ? real(url, options) :
         new Promise((reply, fail) => {
           window.arrive = async () => reply(await real(url, options));
           options.signal?.addEventListener('abort', () => fail(options.signal.reason));
         })",
    );
    ask(&mut browser, "a");
    browser.value(CONFIRM);
    browser.wait_for("window.arrive !== undefined");
    browser.value("element('cancel').click()");
    ask(&mut browser, "b");

    browser.value("arrive()");

    browser.wait_for("element('done').textContent.startsWith('a was taken')");
    assert!(text(&mut browser, "unlock").starts_with("Unlock b?"));
    browser.value(CONFIRM);
    browser.wait_for("element('unlock-trouble').textContent.includes('may still happen')");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn result_of_an_unlock_is_in_sight_has_the_focus_and_can_be_dismissed() {
    let [here, elsewhere] = two_clients();
    let keys = (10..80).map(|number| LockKey::verbatim(format!("k{number}")));
    let _held = elsewhere.lock_all(keys).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 70).await;
    ask(&mut browser, "k70");

    browser.value(CONFIRM);

    browser.wait_for("element('done').textContent.startsWith('k70 was taken')");
    let place = "element('done').getBoundingClientRect()";
    assert_eq!(
        browser.value(&format!("scrollY > 0 && {place}.top >= 0 && {place}.bottom <= innerHeight")),
        true
    );
    browser.wait_for("document.activeElement.id === 'dismiss'");
    browser.press("Enter", "\r");
    assert_eq!(text(&mut browser, "done"), "");
    assert_eq!(browser.value("document.activeElement !== document.body && scrollY > 0"), true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn question_says_what_will_happen_to_a_resting_key_and_to_one_of_three_readers() {
    let [here, elsewhere] = two_clients();
    elsewhere.lock(lock_key!("mail")).min_hold(PATIENCE).run(async |_| ()).await.unwrap();
    let read = || elsewhere.lock(lock_key!("prices")).shared().acquire();
    let _readers = tokio::try_join!(read(), read(), read()).unwrap();
    let mut browser = open(page_of(&here), 2).await;

    ask(&mut browser, "mail");
    let resting = text(&mut browser, "unlock");
    browser.value("element('cancel').click()");
    ask(&mut browser, "prices");
    let reader = text(&mut browser, "unlock");

    assert!(resting.contains("has released it") && !resting.contains("keep working"), "{resting}");
    assert!(reader.contains("2 other holders") && !reader.contains("gets it"), "{reader}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn question_warns_that_a_later_caller_of_the_same_process_may_hold_the_lock() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock(lock_key!("a")).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 1).await;

    ask(&mut browser, "a");

    let question = text(&mut browser, "unlock");
    assert!(question.contains("later caller of the same process may hold"), "{question}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_unlock_is_explained_in_a_sentence() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock(lock_key!("a")).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 1).await;
    browser.value(
        "const real = fetch; window.fetch = async (url, options) => options.method === 'POST' ? reply() : real(url, options)",
    );
    ask(&mut browser, "a");
    let status = |status: u16, kind: &str| {
        format!(
            "return new Response('No', {{ status: {status}, headers: {{ 'content-type': '{kind}' }} }})"
        )
    };

    for (reply, sentence) in [
        (
            "throw new DOMException('signal timed out', 'TimeoutError')".to_owned(),
            "The unlock may still happen: the service did not answer in time.",
        ),
        (
            "throw new TypeError('Failed to fetch')".to_owned(),
            "The unlock may still happen: the service cannot be reached.",
        ),
        (status(401, "text/plain"), "Nothing was changed: you are signed out, or may not"),
        (status(403, "text/html"), "Nothing was changed: you are signed out, or may not"),
        (status(409, "text/plain"), "Nothing was changed: No"),
        (
            status(502, "text/html"),
            "The unlock may still happen: the service has answered with status 502.",
        ),
    ] {
        browser.value(&format!("window.reply = () => {{ {reply} }}; unlock()"));

        let told = text(&mut browser, "unlock-trouble");
        assert!(told.starts_with(sentence), "{told}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlock_in_an_outage_says_once_that_it_may_still_happen() {
    let server = RedisServer::start();
    let _held =
        connected(server.url(), "web-2").await.lock(lock_key!("a")).acquire().await.unwrap();
    let here = LockClient::builder().url(server.url()).build().unwrap();
    let mut browser = open(page_of(&here), 1).await;
    ask(&mut browser, "a");

    server.kill();
    browser.value(CONFIRM);

    browser.wait_for("!element('unlock-trouble').hidden");
    let told = text(&mut browser, "unlock-trouble");
    assert!(told.matches("may still happen").count() == 1 && !told.contains("os error"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outcome_of_an_unlock_sets_no_limit_for_a_frozen_holder() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock(lock_key!("a")).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 1).await;
    ask(&mut browser, "a");

    browser.value(CONFIRM);

    browser.wait_for("element('done').textContent.includes('or longer if it is frozen')");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_page_dates_the_rows_of_a_search_and_a_reload_keeps_search_and_sort() {
    let [here, elsewhere] = two_clients();
    let _held = elsewhere.lock_all(["a b&c", "x"].map(LockKey::literal)).acquire().await.unwrap();
    let mut browser = open(page_of(&here), 2).await;
    browser.value("element('pause').click()");
    let paused = text(&mut browser, "paused");
    browser.wait_for("!element('paused').textContent.includes(new Date().toLocaleTimeString())");

    browser.value("element('search').value = 'a b&c'; element('sort').value = 'key'; search()");
    // The page's own refresh may overtake the request of the search.
    browser.wait_for(&format!("element('paused').innerText !== {}", serde_json::json!(paused)));
    assert!(text(&mut browser, "paused").starts_with("Paused since "));

    browser.reload();
    browser.wait_for("document.querySelectorAll('tr.lock').length === 1");
    assert_eq!(browser.value("element('search').value + element('sort').value"), "a b&ckey");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_that_is_first_opened_in_an_outage_has_no_figures() {
    let server = RedisServer::start();
    let here = LockClient::builder().url(server.url()).build().unwrap();
    server.kill();

    let mut browser = open(page_of(&here), 0).await;

    browser.wait_for("!element('trouble').hidden");
    assert!(text(&mut browser, "trouble").starts_with("Not loaded"));
    assert_eq!(text(&mut browser, "summary"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_goes_on_until_the_store_was_scanned_since_it_was_typed() {
    let server = RedisServer::start();
    let fill = "for at = 1, 100000 do redis.call('SET', 'cache:' .. at, 'x') end";
    server.run::<()>(&["EVAL", fill, "0"]);
    let proxy = Proxy::start(server.address());
    let mut browser = open(page_of(&connected(proxy.url(), "web-1").await), 0).await;
    browser.wait_for("element('empty').textContent === 'No lock is held'");
    proxy.delay_replies(Duration::from_millis(400));
    eventually("the scan has fallen behind", PATIENCE, async || {
        browser.value("answer.searched_ms > 6000") == true
    })
    .await;

    browser.value("element('search').value = 'late'; search()");

    assert!(text(&mut browser, "summary").contains("still searching"));
    assert_eq!(text(&mut browser, "empty"), "Searching the store …");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_page_says_since_when_and_offers_to_resume() {
    let mut browser = open(page_of(&LockClient::in_memory()), 0).await;
    browser.wait_for("answer !== null");

    browser.value("element('pause').click()");
    assert!(text(&mut browser, "paused").starts_with("Paused since "));
    assert_eq!(text(&mut browser, "pause"), "Resume");

    browser.value("element('pause').click()");
    assert_eq!([text(&mut browser, "paused"), text(&mut browser, "pause")], ["", "Pause"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn buttons_and_keys_stay_readable_on_a_phone_and_beside_a_long_key() {
    let [here, elsewhere] = two_clients();
    let keys = ["a b".to_owned(), "a  b".to_owned(), "a b ".to_owned(), "x".repeat(500)];
    let _held = elsewhere.lock_all(keys.map(LockKey::verbatim)).acquire().await.unwrap();
    let _reader = elsewhere.lock(lock_key!("prices")).shared().acquire().await.unwrap();
    let mut browser = open(page_of(&here), 5).await;
    let all = |selector: &str, test: &str| {
        let shown = format!(
            "[...document.querySelectorAll('{selector}')].filter(it => it.checkVisibility())"
        );
        format!("{shown}.length > 0 && {shown}.every(it => {test})")
    };

    browser.resize(1000);
    assert_eq!(browser.value(&all("tbody .owner", "it.getClientRects().length === 1")), true);
    let texts =
        "new Set([...document.querySelectorAll('tbody .key')].map(it => it.innerText.trim())).size";
    assert_eq!(browser.value(texts), 5);

    browser.resize(390);
    let is_inside =
        "it.getBoundingClientRect().right <= it.closest('tbody').getBoundingClientRect().right";
    assert_eq!(browser.value(&all(".action button", is_inside)), true);
}
