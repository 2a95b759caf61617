//! In a browser: an operator who comes back to the page finds it as it was, and can go on.

use distlock::LockKey;
use testkit::{Proxy, RedisServer, eventually};

use crate::diagnosis::connected;
use crate::operating::open;
use crate::search::search_ends;
use crate::{PATIENCE, page_of};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_on_a_page_that_was_paused_for_long_shows_the_matching_rows() {
    let server = RedisServer::start();
    let holder = connected(server.url(), "web-2").await;
    let _held = holder.lock_all(["ant", "bee"].map(LockKey::literal)).acquire().await.unwrap();
    let mut browser = open(page_of(&connected(server.url(), "web-1").await), 2).await;
    browser.value("element('pause').click()");
    search_ends(&server).await;

    browser.value("element('search').value = 'bee'; search()");

    browser.wait_for("element('summary').textContent === '1 lock of 2, nobody waits'");
    assert_eq!(browser.value("[...groups.keys()].join()"), "bee");
    // It is still paused.
    search_ends(&server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_keeps_its_place_order_and_problems_after_a_pause_and_in_a_hidden_tab() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    let (healthy, frozen) =
        (connected(server.url(), "web-2").await, connected(proxy.url(), "web-3").await);
    let keys = (10..80).map(|number| LockKey::verbatim(format!("k{number}")));
    let _held = healthy.lock_all(keys).acquire().await.unwrap();
    let _stuck = frozen.lock(LockKey::literal("stuck")).acquire().await.unwrap();
    proxy.stall();
    let mut browser = open(page_of(&connected(server.url(), "web-1").await), 71).await;
    browser.value("element('sort').value = 'key'; search()");
    let hide = |is_hidden: bool| {
        format!(
            "Object.defineProperty(document, 'hidden', {{ value: {is_hidden}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange'))"
        )
    };
    let toggle = "element('pause').click()".to_owned();
    browser.value(
        "window.views = new Set(); const real = render; window.render = () => {
           real();
           views.add(`${groups.size} rows, first ${document.querySelector('tbody .state')?.textContent}, ${scrollY > 0}`);
         }",
    );

    for (leave, come_back) in [(toggle.clone(), toggle), (hide(true), hide(false))] {
        browser.wait_for("document.title === '1 problem - Locks'");
        browser.value(&format!("scrollTo(0, 600); {leave}"));
        search_ends(&server).await;

        browser.value(&format!("views.clear(); {come_back}"));

        eventually("it is refreshed", PATIENCE, async || browser.value("views.size > 0") == true)
            .await;
        assert_eq!(browser.value("[...views].join('; ')"), "71 rows, first silent, true");
    }
}
