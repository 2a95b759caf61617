//! The page's responses to requests of any kind.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockKey};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use serde_json::Value;
use testkit::{RedisServer, eventually};
use tower::ServiceExt;

use crate::{PATIENCE, app, page_of, patient};

async fn ask(app: &Router, method: &str, uri: &str) -> Response<Body> {
    let request = Request::builder().method(method).uri(uri).body(Body::empty()).unwrap();
    app.clone().oneshot(request).await.unwrap()
}

async fn text(response: Response<Body>) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap()
}

/// Fetches `locks.json` with `query`, as the page's script does.
pub(crate) async fn locks(app: &Router, query: &str) -> Value {
    let response = ask(app, "GET", &format!("/admin/locks?file=locks.json&{query}")).await;
    assert_eq!(response.headers()["content-type"], "application/json");
    serde_json::from_str(&text(response).await).unwrap()
}

/// Sends an unlock request as the page's script does, with `site` as `Sec-Fetch-Site`.
pub(crate) async fn unlock(app: &Router, lock: &Value, site: &str) -> (StatusCode, String) {
    let encoded = |field: &Value| {
        let text = field.as_str().unwrap();
        text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>()
    };
    let body =
        format!("key={}&owner={}", encoded(&lock["key"]), encoded(&lock["holders"][0]["owner"]));
    let request = Request::post("/admin/locks?unlock")
        .header("x-distlock-page", "1")
        .header("sec-fetch-site", site)
        .body(Body::from(body))
        .unwrap();
    let response = app.clone().oneshot(request).await.unwrap();
    (response.status(), text(response).await)
}

#[tokio::test]
async fn page_and_its_files_are_found_with_and_without_a_slash_at_the_end() {
    let app = app(page_of(&LockClient::in_memory()));
    for path in ["/admin/locks", "/admin/locks/"] {
        let page = text(ask(&app, "GET", path).await).await;
        let links: Vec<_> = page.split('"').filter(|link| link.starts_with("?file=")).collect();
        assert_eq!(links.len(), 3, "{links:?}");
        // The page refers to no URL but its own.
        assert!(!page.contains("//") && !page.contains("=\"/"), "{page}");
        for link in links {
            let file = ask(&app, "GET", &format!("{path}{link}")).await;
            assert_eq!(file.status(), StatusCode::OK, "{path}{link}");
        }
    }
}

#[tokio::test]
async fn page_is_never_cached_nor_framed() {
    let app = app(page_of(&LockClient::in_memory()));
    for uri in ["/admin/locks", "/admin/locks?file=locks.json"] {
        let response = ask(&app, "GET", uri).await;
        assert_eq!(response.headers()["cache-control"], "no-store");
        assert_eq!(response.headers()["x-frame-options"], "SAMEORIGIN");
        let policy = response.headers()["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("default-src 'self'") && !policy.contains("unsafe"), "{policy}");
    }
}

#[tokio::test]
async fn locks_of_this_process_are_listed_immediately_with_their_names() {
    let locks_client = LockClient::in_memory();
    let app = app(page_of(&locks_client));
    let sku_id = 7;
    let key = distlock::lock_key!("stock:lock:<sku_id>");
    let _guard = locks_client.lock(&key).acquire().await.unwrap();
    let _other = locks_client.lock(LockKey::literal("jobs:nightly")).acquire().await.unwrap();

    let answer = locks(&app, "search=LOCK:7&sort=key").await;

    assert_eq!((&answer["total"], &answer["matching"]), (&2.into(), &1.into()), "{answer}");
    let row = &answer["locks"][0];
    assert_eq!(row["key"], "stock:lock:7");
    assert_eq!(row["name"], "stock:lock:<sku_id>");
    assert!(row["holders"][0]["here"] == true && row["holders"][0]["age_ms"].is_u64(), "{row}");
}

#[tokio::test]
async fn losses_and_timeouts_are_counted_separately() {
    let client = patient(LockClient::builder().memory_store(MemoryStore::new()));
    let app = app(page_of(&client));
    let guard = client.lock(LockKey::literal("a")).acquire().await.unwrap();
    for _ in 0..2 {
        let wait = Duration::from_millis(1);
        client.lock(LockKey::literal("a")).wait(wait).acquire().await.unwrap_err();
    }
    // One try that finds the lock held has not waited.
    client.lock(LockKey::literal("a")).wait(Duration::ZERO).acquire().await.unwrap_err();
    let status = client.inspect(LockKey::literal("a")).await.unwrap();
    client.force_unlock(&status.holders()[0]).await.unwrap();
    eventually("the holder knows it", PATIENCE, async || guard.is_lost()).await;

    let failures = locks(&app, "").await["failures"].clone();

    let told: Vec<_> =
        failures.as_array().unwrap().iter().map(|row| (&row["kind"], &row["times"])).collect();
    assert_eq!(told, [(&"lost".into(), &1.into()), (&"timeout".into(), &2.into())], "{failures}");
}

#[tokio::test]
async fn loss_says_whether_another_owner_has_the_key() {
    let server = RedisServer::start();
    let client = patient(LockClient::builder().url(server.url()));
    let app = app(page_of(&client));
    let changes: [(&[&str], _); 2] = [
        (&["DEL", "a"], "the store reports that nobody holds the key"),
        (&["SET", "a", "other", "EX", "60"], "the store reports that another owner holds the key"),
    ];
    for (change, reason) in changes {
        let guard = client.lock(LockKey::literal("a")).acquire().await.unwrap();
        server.run::<()>(change);
        guard.release().await.unwrap();

        assert_eq!(locks(&app, "").await["failures"][0]["reason"], reason);
    }
}

#[tokio::test]
async fn nothing_but_reading_is_answered_unless_the_application_allows_it() {
    let client = LockClient::in_memory();
    let guard = client.lock(LockKey::literal("a")).acquire().await.unwrap();
    let page = page_of(&client);
    let readers = app(page.clone());
    let answer = locks(&readers, "").await;
    assert_eq!(answer["unlock"], false);

    assert_eq!(
        ask(&readers, "POST", "/admin/locks").await.status(),
        StatusCode::METHOD_NOT_ALLOWED
    );
    let options = ask(&readers, "OPTIONS", "/admin/locks?unlock").await;
    assert_eq!(options.status(), StatusCode::METHOD_NOT_ALLOWED);
    let unknown = ask(&readers, "GET", "/admin/locks?file=../secret").await;
    assert_eq!(unknown.status(), StatusCode::NOT_FOUND);
    let (status, _) = unlock(&readers, &answer["locks"][0], "same-origin").await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    assert!(!guard.is_lost());

    let administrators = app(page.allow_unlock());
    let (status, reason) = unlock(&administrators, &answer["locks"][0], "cross-site").await;
    assert_eq!(status, StatusCode::FORBIDDEN, "{reason}");
    assert!(!guard.is_lost());
    let (status, _) = unlock(&administrators, &answer["locks"][0], "same-origin").await;
    assert_eq!(status, StatusCode::OK);
    assert!(guard.is_lost());
}

#[tokio::test]
async fn only_the_holder_that_was_shown_loses_its_lock() {
    // Use a namespace, and a key with characters that are special in form data.
    let builder = LockClient::builder().memory_store(MemoryStore::new());
    let client = patient(builder.namespace("shop"));
    let app = app(page_of(&client).allow_unlock());
    let key = LockKey::literal("a&owner=b +%20ü");
    let first = client.lock(&key).acquire().await.unwrap();
    let shown = locks(&app, "").await["locks"][0].clone();
    first.release().await.unwrap();
    let second = client.lock(&key).acquire().await.unwrap();

    let (status, done) = unlock(&app, &shown, "same-origin").await;

    assert_eq!((status, done.contains("\"was_held\":false")), (StatusCode::OK, true), "{done}");
    assert!(!second.is_lost());
    let shown = locks(&app, "").await["locks"][0].clone();
    let (_, done) = unlock(&app, &shown, "same-origin").await;
    assert!(done.contains("\"was_held\":true") && second.is_lost(), "{done}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn store_that_cannot_list_or_unlock_says_why() {
    let folder = tempfile::TempDir::new().unwrap();
    let url = format!("file://{}", folder.path().display());
    let client = patient(LockClient::builder().url(url));
    let app = app(page_of(&client).allow_unlock());
    let guard = client.lock(LockKey::literal("a")).acquire().await.unwrap();

    let answer = locks(&app, "").await;

    assert_eq!((&answer["unlock"], &answer["complete"]), (&false.into(), &true.into()));
    assert!(answer["note"].as_str().unwrap().contains("file locks belong"), "{answer}");
    assert_eq!(answer["locks"][0]["holders"][0].get("left_ms"), Some(&Value::Null), "{answer}");
    let (status, reason) = unlock(&app, &answer["locks"][0], "same-origin").await;
    assert_eq!(status, StatusCode::CONFLICT);
    assert!(reason.contains("file locks belong"), "{reason}");
    assert!(!guard.is_lost());
}

#[tokio::test]
async fn trouble_with_the_store_is_shown_until_it_is_over() {
    let server = RedisServer::start();
    let client = patient(LockClient::builder().url(server.url()));
    let app = app(page_of(&client));
    server.kill();
    let has_trouble = async || !locks(&app, "").await["trouble"].is_null();
    eventually("it is shown", PATIENCE, has_trouble).await;

    server.restart(testkit::Data::Lost);

    let is_well = async || locks(&app, "").await["trouble"].is_null();
    eventually("it is over", PATIENCE, is_well).await;
}
