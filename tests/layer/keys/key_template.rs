//! Errors for key templates that are invalid, or that a request cannot fill; spellings of a value.

use axum::Router;
use axum::body::Body;
use axum::routing::post as on_post;
use distlock::layer::{LockLayer, RequestHead};
use distlock::{HeldLock, LockClient, LockError, LockErrorKind, LockKey, lock_key};
use http::{HeaderValue, Request, StatusCode};

use crate::kit::{ask, post, with_header};

#[test]
fn template_that_cannot_be_is_an_error_that_says_what_to_write() {
    let client = LockClient::in_memory();
    let cases = [
        ("", "the key template is empty"),
        ("layer:<>", "a placeholder is empty"),
        ("layer:<a><b>", "run into each other"),
        ("layer:<order.id>", "as in `<sku_id as u64>`"),
        ("layer:<sku_id as u65>", "did you mean `<sku_id as u64>`?"),
        ("layer:<headr:x>", "did you mean `<header:x>`?"),
        ("layer:{}", "name the value between angle brackets"),
        ("layer:{sku_id:?}", "as in `<sku_id>`"),
    ];
    for (template, expected) in cases {
        let error = LockLayer::try_new(&client, template).unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config, "{template}");
        assert!(error.to_string().contains(expected), "{template}: {error}");
    }
}

#[test]
#[should_panic(expected = "
  layer:<sku_id as u65>
        ^^^^^^^^^^^^^^^
did you mean `<sku_id as u64>`?")]
fn convenience_constructor_panics_with_the_same_text() {
    let _ = LockLayer::new(&LockClient::in_memory(), "layer:<sku_id as u65>");
}

#[tokio::test]
async fn braces_instead_of_a_placeholder_are_refused_unless_they_are_meant() {
    distlock::lock_template! {
        #[allow(deprecated)]
        ALLOWED = "k:{shop}";
    }
    let client = LockClient::in_memory();
    for text in ["k:{sku_id}", "k:{sku_id as u64}", "k:{*name}"] {
        let error = LockLayer::try_new(&client, text).unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Config);
        assert!(error.to_string().contains("as in `<sku_id>`"), "{error}");
    }
    let kept = |_: &RequestHead<'_>| LockKey::literal("k:{shop}");
    for (layer, key) in [
        (LockLayer::new(&client, "{shop}:k"), "{shop}:k"),
        (LockLayer::new(&client, "k:{7}"), "k:{7}"),
        (LockLayer::new(&client, ALLOWED), "k:{shop}"),
        (LockLayer::with_key(&client, kept), "k:{shop}"),
    ] {
        let handler = on_post(async |held: HeldLock| held.key().to_owned()).route_layer(layer);

        assert_eq!(ask(&Router::new().route("/", handler), post("/")).await.text(), key);
    }
}

#[tokio::test]
async fn padding_of_binary_metadata_is_part_of_the_handler_s_key_unless_a_function_trims_it() {
    fn trimmed(request: &RequestHead<'_>) -> Result<LockKey, LockError> {
        let id = request.header("id-bin")?.trim_end_matches('=');
        Ok(lock_key!("layer:<id>"))
    }
    let client = LockClient::in_memory();
    let as_sent = LockLayer::new(&client, "layer:<header:id-bin>");
    for (layer, is_one_lock) in [(as_sent, false), (LockLayer::with_key(&client, trimmed), true)] {
        let key_of = |held: HeldLock| async move { held.key().to_owned() };
        let app = Router::new().route("/", on_post(key_of).route_layer(layer));

        let padded = ask(&app, with_header(post("/"), "id-bin", "Bw==")).await;
        let unpadded = ask(&app, with_header(post("/"), "id-bin", "Bw")).await;

        assert_eq!(unpadded.text(), "layer:Bw");
        assert_eq!(padded.text() == unpadded.text(), is_one_lock, "{}", padded.text());
    }
}

#[tokio::test]
async fn header_in_utf8_gives_the_same_key_as_a_path() {
    let client = LockClient::in_memory();
    for template in ["layer:<user>", "layer:<header:remote-user>"] {
        let key_of = |held: HeldLock| async move { held.key().to_owned() };
        let route = on_post(key_of).route_layer(LockLayer::new(&client, template));
        let app = Router::new().route("/{user}", route);

        let answer = ask(&app, from_user("/j%C3%B6rg%E2%82%AC", "jörg€".as_bytes())).await;

        assert_eq!(answer.status, StatusCode::OK, "{template}");
        assert_eq!(answer.text(), "layer:jörg%E2%82%AC", "{template}");
    }
}

#[tokio::test]
async fn header_that_is_not_utf8_is_refused() {
    let layer = LockLayer::new(&LockClient::in_memory(), "layer:<header:remote-user>");
    let app = Router::new().route("/", on_post(async || ()).route_layer(layer));

    assert_eq!(ask(&app, from_user("/", b"j\xF6rg")).await.status, StatusCode::BAD_REQUEST);
}

fn from_user(uri: &str, name: &[u8]) -> Request<Body> {
    let mut request = post(uri);
    request.headers_mut().insert("remote-user", HeaderValue::from_bytes(name).unwrap());
    request
}

#[tokio::test]
async fn error_for_a_request_that_cannot_fill_the_template_says_why() {
    for (template, cause) in [
        ("layer:<query:id as i32>", "is not an integer of 32 bits"),
        ("layer:<query:id as uuid>", "is not a UUID"),
        ("layer:<sku_id>", "no route matches"),
    ] {
        let layer = LockLayer::new(&LockClient::in_memory(), template).lock_unmatched();
        let layer = layer.on_rejected(|it| http::Response::new(it.error().to_string()));

        let answer = ask(&Router::new().layer(layer), post("/skus?id=seven")).await;

        assert!(answer.text().contains(cause), "{template}: {}", answer.text());
    }
}
