//! How a handler accesses and uses its lock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::routing::post as on_post;
use distlock::layer::{LockLayer, LockMissing};
use distlock::settings::OnLost;
use distlock::{HeldLock, LockClient, LockError, LockErrorKind, LockKey, distributed_lock};
use http::{Extensions, StatusCode};
use testkit::{RedisServer, on_basic_stores, unique_key};

use crate::kit::{ask, hold, patient, post};

on_basic_stores! {
    async fn handler_learns_of_the_loss_if_it_is_only_signalled(store: Store) {
        let key = unique_key("layer");
        let layer = LockLayer::new(&store.client(), key.clone())
            .lease(Duration::from_millis(2_000))
            .on_lost(OnLost::Signal);
        let (other, its_key) = (store.clone(), key.clone());
        let handler = move |held: HeldLock| async move {
            other.remove(&its_key).await;
            held.lost().await;
            format!("{} {:?}", held.is_lost(), held.remaining())
        };
        let app = Router::new().route("/", on_post(handler).route_layer(layer));

        assert_eq!(ask(&app, post("/")).await.text(), "true 0ns");
    }
}

on_basic_stores! {
    async fn handler_has_a_fencing_token_that_grows_with_each_request(store: Store) {
        let key = unique_key("layer");
        let layer = LockLayer::new(&store.client(), key).fencing();
        let handler = |held: HeldLock| async move {
            held.fencing_token().await.map(|token| token.get().to_string())
        };
        let app = Router::new().route("/", on_post(handler).route_layer(layer));

        let mut tokens = Vec::new();
        for _ in 0..3 {
            tokens.push(ask(&app, post("/")).await.text().parse::<u64>().unwrap());
        }

        assert!(tokens[0] < tokens[1] && tokens[1] < tokens[2], "{tokens:?}");
    }
}

#[tokio::test]
async fn innermost_of_several_locks_is_the_one_in_hand() {
    let client = LockClient::in_memory();
    let handler = |held: HeldLock| async move { held.key().to_owned() };
    let method = on_post(handler)
        .route_layer(LockLayer::new(&client, "layer:inner"))
        .route_layer(LockLayer::new(&client, "layer:outer"));

    let answer = ask(&Router::new().route("/", method), post("/")).await;

    assert_eq!(answer.text(), "layer:inner");
}

#[test]
fn request_without_a_lock_says_how_to_mount_one() {
    let error = HeldLock::of_request(&Extensions::new()).unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Config);
    assert!(error.to_string().contains("route_layer(LockLayer::new("), "{error}");
}

/// Work that goes on after the response, in a task or a web socket, is no longer locked.
#[tokio::test]
async fn request_used_after_its_handler_has_returned_has_no_lock() {
    let kept = Arc::new(Mutex::new(Extensions::new()));
    let keep = Arc::clone(&kept);
    let handler = move |request: Request| async move {
        assert!(HeldLock::of_request(request.extensions()).is_ok());
        *keep.lock().unwrap() = request.extensions().clone();
    };
    let layer = LockLayer::new(&LockClient::in_memory(), "layer:kept");
    let app = Router::new().route("/", on_post(handler).route_layer(layer));
    assert_eq!(ask(&app, post("/")).await.status, StatusCode::OK);
    let extensions = kept.lock().unwrap().clone();

    let error = HeldLock::of_request(&extensions).unwrap_err();

    assert_eq!(error.kind(), LockErrorKind::Lost { completed: false });
    // A handler that later receives this request does not run either.
    let unlocked = Router::new().route("/", on_post(|_: HeldLock| async { "ran" }));
    let mut late = post("/");
    *late.extensions_mut() = extensions.clone();
    let answer = ask(&unlocked, late).await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
    // Only a request that never had a lock gets the advice to mount the layer.
    let explain = async |held: Result<HeldLock, LockMissing>| held.unwrap_err().to_string();
    for (extensions, is_advised) in [(extensions, false), (Extensions::new(), true)] {
        let mut request = post("/");
        *request.extensions_mut() = extensions;
        let answer = ask(&Router::new().route("/", on_post(explain)), request).await;
        assert_eq!(answer.text().contains("mount a LockLayer"), is_advised, "{}", answer.text());
    }
}

#[tokio::test]
async fn handler_that_needs_its_lock_in_an_outage_is_advised_to_take_an_option() {
    let url = format!("redis://127.0.0.1:{}", testkit::free_port());
    let client = LockClient::builder().url(url).build().unwrap();
    let layer = LockLayer::new(&client, "layer:outage").wait(Duration::ZERO);
    let app = Router::new()
        .route("/needs", on_post(|_: HeldLock| async {}))
        .route("/advised", on_post(|held: Option<HeldLock>| async move { format!("{held:?}") }))
        .route_layer(layer.run_unlocked_if_unavailable());

    let answer = ask(&app, post("/needs")).await;

    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(answer.text().contains("`Option<HeldLock>`"), "{}", answer.text());
    assert_eq!(ask(&app, post("/advised")).await.text(), "None");
}

#[distributed_lock(key = "layer:attribute", client = client, wait = "0s")]
async fn attributed(client: &LockClient) -> Result<&'static str, LockError> {
    let _ = client;
    Ok("done")
}

on_basic_stores! {
    async fn error_of_an_attribute_is_answered_like_one_of_the_layer(store: Store) {
        // Use a unique namespace: the attribute's key is fixed, and tests share a server.
        let client = patient(&store).namespace(unique_key("layer")).build().unwrap();
        let inner = client.clone();
        let handler = move || {
            let client = inner.clone();
            async move { attributed(&client).await }
        };
        let app = Router::new().route("/", on_post(handler));
        assert_eq!(ask(&app, post("/")).await.text(), "done");

        let _held = hold(&client, "layer:attribute").await;
        let answer = ask(&app, post("/")).await;

        assert_eq!(answer.status, StatusCode::LOCKED);
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
    }
}

/// A handler that has begun its work, and then takes another lock, which is held.
fn half_done(client: &LockClient) -> Router {
    let second = client.clone();
    let handler = move || async move {
        let second = second.lock(LockKey::literal("layer:second")).wait(Duration::ZERO);
        second.run(|_| async {}).await
    };
    Router::new().route("/", on_post(handler).route_layer(LockLayer::new(client, "layer:first")))
}

#[tokio::test]
async fn handler_without_its_second_lock_does_not_claim_that_nothing_was_done() {
    let client = LockClient::in_memory();
    let _held = hold(&client, "layer:second").await;

    let answer = ask(&half_done(&client), post("/")).await;

    assert_eq!(answer.status, StatusCode::LOCKED);
    assert!(answer.text().contains("urn:distlock:busy"), "{}", answer.text());
    assert!(!answer.text().contains("Nothing was done"), "{}", answer.text());
    assert!(answer.text().contains("check before trying again"), "{}", answer.text());

    let client = LockClient::in_memory();
    let app = half_done(&client);
    client.shutdown(Duration::ZERO).await.unwrap();
    let error = client.lock(LockKey::literal("layer:second")).acquire().await.unwrap_err();
    let status = tonic::Status::from(error);
    assert!(status.message().ends_with("down. Try again later."), "{status:?}");
    // Only the layer knows that the handler has not begun, so only it can say that nothing was done.
    let answer = ask(&app, post("/")).await;
    assert!(answer.text().contains("Nothing was done; try again"), "{}", answer.text());
}

#[tokio::test]
async fn handler_that_locks_nothing_of_a_list_blames_the_request() {
    let client = LockClient::in_memory();
    let handler = move || async move { client.lock_all([]).run(|_| async {}).await };

    let answer = ask(&Router::new().route("/", on_post(handler)), post("/")).await;

    assert_eq!(answer.status, StatusCode::BAD_REQUEST);
    assert!(answer.text().contains("urn:distlock:invalid-key"), "{}", answer.text());
}

/// A handler that needs a lock of its own is not satisfied by that of a layer further out.
#[tokio::test]
async fn handler_that_runs_unlocked_does_not_see_the_lock_of_an_outer_layer() {
    let server = RedisServer::start();
    let redis = LockClient::builder().url(server.url()).build().unwrap();
    server.kill();
    let key_of = |held: Option<HeldLock>| async move {
        held.map_or_else(|| "unlocked".to_owned(), |held| held.key().to_owned())
    };
    let inner = LockLayer::new(&redis, "layer:inner").wait(Duration::from_millis(500));
    let outer = LockLayer::new(&LockClient::in_memory(), "layer:outer");
    let method = on_post(key_of).route_layer(inner.run_unlocked_if_unavailable());
    let app = Router::new().route("/", method.route_layer(outer));

    assert_eq!(ask(&app, post("/")).await.text(), "unlocked");
}
