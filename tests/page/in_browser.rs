//! The page in a browser: it works under any path and under a strict policy, by mouse and by keyboard.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_SECURITY_POLICY;
use axum::middleware::map_response;
use axum::response::Response;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};
use testkit::eventually;
use tokio::net::TcpListener;
use tower::ServiceExt;

use crate::browser::Browser;
use crate::{PATIENCE, app, page_of, patient};

/// Serves an application that has a policy of its own for all of its pages. Behind `/proxy` another server forwards
/// each request without that prefix.
pub(crate) async fn serve(app: Router) -> SocketAddr {
    let policy = async |mut response: Response| {
        let policy = HeaderValue::from_static("default-src 'self'");
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
        response
    };
    let app = app.layer(map_response(policy));
    let service = app.clone();
    let proxy = async move |request: Request| {
        let (head, body) = request.into_parts();
        let uri = head.uri.to_string().replacen("/proxy", "", 1);
        let mut forwarded = Request::builder().method(head.method).uri(uri);
        *forwarded.headers_mut().unwrap() = head.headers;
        service.oneshot(forwarded.body(Body::new(body)).unwrap()).await
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = app.route("/proxy/{*path}", axum::routing::any(proxy));
    tokio::spawn(async move { axum::serve(listener, app).await });
    address
}

/// Two clients of one store, as two processes have them.
pub(crate) fn two_clients() -> [LockClient; 2] {
    let store = MemoryStore::new();
    ["web-1:17", "web-2:17"]
        .map(|name| patient(LockClient::builder().memory_store(store.clone()).instance(name)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn table_is_filled_under_any_path_and_without_a_violation_of_the_policy() {
    let [here, elsewhere] = two_clients();
    let _ours = here.lock(LockKey::literal("ours")).acquire().await.unwrap();
    let _theirs = elsewhere.lock(LockKey::literal("theirs")).acquire().await.unwrap();
    let address = serve(app(page_of(&here).allow_unlock())).await;
    let mut browser = Browser::start();

    let proxied = format!("{address}/proxy");
    for url in [
        format!("http://{address}/admin/locks"),
        format!("http://{address}/admin/locks/"),
        format!("http://{proxied}/admin/locks"),
        format!("http://{proxied}/admin/locks/"),
        // Scripts may not fetch URLs with a password, which relative URLs would inherit here.
        format!("http://operator:secret@{address}/admin/locks"),
    ] {
        browser.open(&url);
        browser.wait_for("document.querySelectorAll('tr.lock').length === 2");
        // Check that the stylesheet has loaded, and that the bars have drained a little.
        browser
            .wait_for("getComputedStyle(document.querySelector('progress')).display === 'block'");
        browser.wait_for(
            "[...document.querySelectorAll('progress')].every(bar => bar.value > 0 && bar.value < bar.max)",
        );
    }

    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hostile_keys_are_text_and_the_search_finds_them() {
    let [here, elsewhere] = two_clients();
    let hostile = "<img src=x onerror=\"document.title='hacked'\">\u{202e}\u{1b}[2J</script>";
    let _plain = here.lock(LockKey::literal("jobs:nightly")).acquire().await.unwrap();
    let _hostile = elsewhere.lock(LockKey::verbatim(hostile)).acquire().await.unwrap();
    let wait = Duration::from_millis(1);
    here.lock(LockKey::verbatim(hostile)).wait(wait).acquire().await.unwrap_err();
    let address = serve(app(page_of(&here))).await;
    let mut browser = Browser::start();
    browser.open(&format!("http://{address}/admin/locks"));
    browser.wait_for("document.querySelectorAll('tr.lock').length === 2");

    browser.value("document.getElementById('search').focus()");
    for letter in ["I", "M", "G"] {
        browser.press(letter, letter);
    }

    browser.wait_for("document.querySelectorAll('tr.lock').length === 1");
    let shown = browser.value("document.querySelector('tbody .key').textContent");
    assert_eq!(
        shown,
        "<img src=x onerror=\"document.title='hacked'\">\\u{202e}\\u{1b}[2J</script>"
    );
    browser
        .wait_for("document.querySelector('#failures .timeout .key').textContent.includes('<img')");
    assert_eq!(browser.value("document.images.length"), 0);
    assert_eq!(browser.value("document.title"), "Locks");
    // Without `allow_unlock` the action is hidden.
    assert_eq!(browser.value("document.querySelector('.action').hidden"), true);
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_is_taken_away_by_keyboard_after_a_question() {
    let [here, elsewhere] = two_clients();
    // The holder learns of the unlock at its next renewal.
    let lease = Duration::from_secs(30);
    let stuck = elsewhere.lock(LockKey::literal("stuck")).lease(lease).acquire().await.unwrap();
    let other = elsewhere.lock(LockKey::literal("other")).acquire().await.unwrap();
    let address = serve(app(page_of(&here).allow_unlock())).await;
    let mut browser = Browser::start();
    browser.open(&format!("http://{address}/admin/locks"));
    let button = "document.querySelector('button[aria-label=\"Unlock stuck, held by web-2:17\"]')";
    browser.wait_for(&format!("{button} !== null"));

    // Cancel the confirmation the first time.
    browser.value(&format!("{button}.focus()"));
    browser.press("Enter", "\r");
    browser.wait_for("document.activeElement.id === 'cancel'");
    browser.press("Escape", "");
    browser.wait_for(&format!("document.activeElement === {button}"));
    assert!(!stuck.is_lost());

    browser.press("Enter", "\r");
    browser.wait_for("document.activeElement.id === 'cancel'");
    browser.press("Tab", "");
    browser.wait_for("document.activeElement.id === 'confirm'");
    browser.press("Enter", "\r");

    browser.wait_for(
        "document.getElementById('done').textContent.startsWith('stuck was taken from web-2:17')",
    );
    browser.wait_for("document.querySelectorAll('tr.lock').length === 1");
    eventually("its holder knows", PATIENCE, async || stuck.is_lost()).await;
    assert!(!other.is_lost());
    assert!(browser.problems().is_empty(), "{:?}", browser.problems());
}
