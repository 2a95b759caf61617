//! In a browser: the stuck lock comes first, stale data looks stale, and a refresh disturbs nobody.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use distlock::{LockClient, LockKey};
use testkit::{Proxy, RedisServer};

use crate::browser::Browser;
use crate::in_browser::{serve, two_clients};
use crate::{PATIENCE, app, page_of};

/// Resolves when the page has shown two more answers.
const REFRESHED: &str = "(async () => { await load(); await load(); })()";

pub(crate) async fn connected(url: String, name: &str) -> LockClient {
    testkit::patient(url).instance(name).wait(PATIENCE).lease(PATIENCE).connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_holder_is_at_the_top_in_word_and_colour_with_its_callers() {
    let server = RedisServer::with_arguments(&["--requirepass", "secret"]);
    let proxy = Proxy::start(server.address());
    let url = |address| format!("redis://:secret@{address}/");
    let frozen = connected(url(proxy.address()), "web-3").await;
    let other = connected(url(server.address()), "web-2").await;
    let here = connected(url(server.address()), "web-1").await;
    let mut guards = vec![frozen.lock(LockKey::literal("stuck")).acquire().await.unwrap()];
    for client in [&here, &other] {
        guards.push(client.lock(LockKey::literal("catalogue")).shared().acquire().await.unwrap());
        (0..6).for_each(|_| drop(tokio::spawn(client.lock(LockKey::literal("stuck")).acquire())));
    }
    proxy.stall();
    let address = serve(app(page_of(&here))).await;
    let mut browser = Browser::start();

    browser.open(&format!("http://{address}/admin/locks"));

    let text = |selector: &str| format!("document.querySelector('{selector}')?.textContent");
    browser.wait_for(&format!("{} === 'silent'", text("tbody .state")));
    browser.wait_for(&format!("{} === '12'", text("tbody .callers")));
    assert_eq!(browser.value(&text("tbody .key")), "stuck");
    assert_eq!(browser.value(&text("tbody .age")), "unknown");
    let queue = browser.value(&text("tbody .queue"));
    assert!(queue.as_str().unwrap().contains("web-2 (6 callers, for "), "{queue}");
    let colours =
        "[...document.querySelectorAll('tbody')].map(it => getComputedStyle(it).backgroundColor)";
    let colours = browser.value(colours);
    assert!(colours.as_array().unwrap().len() == 2 && colours[0] != colours[1], "{colours}");
    assert_eq!(browser.value("document.querySelectorAll('tbody + tbody .member').length"), 2);
    assert_eq!(browser.value("document.title"), "1 problem - Locks");
    let shown = browser.value(&text("#address"));
    assert_eq!(shown, format!("redis://{}/", server.address()));
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_that_cannot_refresh_says_since_when_and_after_a_401_stops_asking() {
    let [here, _] = two_clients();
    let _guard = here.lock(LockKey::literal("a")).acquire().await.unwrap();
    let (refusal, requests) = (Arc::new(AtomicU16::new(0)), Arc::new(AtomicUsize::new(0)));
    let (status, count) = (Arc::clone(&refusal), Arc::clone(&requests));
    let gate = move |request: Request, next: Next| {
        count.fetch_add(1, Ordering::SeqCst);
        let refusal = StatusCode::from_u16(status.load(Ordering::SeqCst));
        async move {
            match refusal {
                Ok(status) => status.into_response(),
                Err(_) => next.run(request).await,
            }
        }
    };
    let address = serve(app(page_of(&here)).layer(from_fn(gate))).await;
    let mut browser = Browser::start();
    browser.open(&format!("http://{address}/admin/locks"));
    browser.wait_for("document.querySelector('progress') !== null");
    let trouble = "document.getElementById('trouble').textContent";
    let bar = "document.querySelector('progress').value";
    let after = |time: u32, value: &str| {
        format!("new Promise(done => setTimeout(() => done({value}), {time}))")
    };

    refusal.store(502, Ordering::SeqCst);
    browser.wait_for(&format!("/^Not refreshed since \\d+.*502/.test({trouble})"));
    assert_eq!(browser.value(bar), browser.value(&after(1100, bar)));

    refusal.store(0, Ordering::SeqCst);
    browser.wait_for(&format!("{trouble} === ''"));

    refusal.store(401, Ordering::SeqCst);
    browser.wait_for(&format!("{trouble}.includes('signed out')"));
    let before = requests.load(Ordering::SeqCst);
    browser.value("document.getElementById('sort').dispatchEvent(new Event('change'))");
    // The page's own timer would have fired before this one.
    browser.value(&after(2500, "true"));
    assert_eq!(requests.load(Ordering::SeqCst), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn selection_and_scroll_survive_a_refresh_in_every_order() {
    let [here, _] = two_clients();
    let lock = |number: usize| here.lock(LockKey::verbatim(format!("stock:{number}")));
    let mut guards = Vec::new();
    for number in 10..50 {
        guards.push(lock(number).acquire().await.unwrap());
    }
    let address = serve(app(page_of(&here))).await;
    let mut browser = Browser::start();
    browser.open(&format!("http://{address}/admin/locks"));

    for (index, order) in ["age", "left", "waiters", "key"].into_iter().enumerate() {
        let number = 20 + index;
        browser.value(&format!(
            "getSelection().empty(); element('sort').value = '{order}'; {REFRESHED}"
        ));
        browser.value(&format!(
            "getSelection().selectAllChildren(groups.get('stock:{number}').key); scrollTo(0, 400)"
        ));

        // The selected lock is now the youngest, ends last, and has the most waiters.
        guards.remove(10).release().await.unwrap();
        guards.push(lock(number).acquire().await.unwrap());
        (0..=index).for_each(|_| drop(tokio::spawn(lock(number).acquire())));
        guards.push(lock(index).acquire().await.unwrap());
        browser.value(REFRESHED);

        assert_eq!(
            browser.value("getSelection().toString()"),
            format!("stock:{number}"),
            "{order}"
        );
        assert_eq!(browser.value("scrollY"), 400, "{order}");
    }
}
