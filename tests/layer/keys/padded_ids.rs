//! A placeholder without a type locks the value as it was sent, and as a handler would read it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post as on_post;
use distlock::layer::LockLayer;
use distlock::{HeldLock, LockClient, LockKey};
use futures_util::future::join_all;
use http::Request;
use testkit::{on_basic_stores, unique_key};
use tower::{Service, service_fn};

use crate::kit::{Door, LONG, ask, connected, hold, holds, post, with_header};

const UUID: &str = "0f1b2c3d-4e5f-6071-8293-a4b5c6d7e8f9";

/// Answers with its key, and does not wait for it.
fn app(locks: &LockClient, template: &'static str, route: &str) -> Router {
    let layer = LockLayer::new(locks, template).wait(Duration::ZERO);
    let key_of = async |held: HeldLock| held.key().to_owned();
    Router::new().route(route, on_post(key_of).route_layer(layer))
}

/// Asserts that `request` is refused while any one of `keys` is held, and that its handler sees the first.
async fn locks_each(locks: &LockClient, app: &Router, request: &Request<()>, keys: &[&str]) {
    let send = async || ask(app, request.clone().map(|()| Body::empty())).await;
    for key in keys {
        let held = hold(locks, key).await;
        assert_eq!(send().await.status, 423, "{request:?} runs beside a holder of {key}");
        held.release().await.unwrap();
    }
    assert_eq!(send().await.text(), keys[0]);
}

on_basic_stores! {
    async fn spellings_of_one_id_run_one_at_a_time(store: Store) {
        let (door, template) = (Door::open(), format!("{}:<sku_id>", unique_key("layer")));
        let mut apps = Vec::new();
        for _ in 0..2 {
            let layer = LockLayer::new(&connected(&store).await, template.clone()).wait(LONG);
            let door = door.clone();
            let handler = on_post(move || async move { door.pass().await });
            apps.push(Router::new().route("/{sku_id}", handler.route_layer(layer)));
        }
        let ids = ["/7", "/007", "/+7", "/07", "/007"].into_iter().cycle().take(30);

        let answers = join_all(apps.iter().cycle().zip(ids).map(|(app, id)| ask(app, post(id))));

        assert!(answers.await.iter().all(|answer| answer.status == 200));
        assert_eq!(door.most(), 1);
    }
}

#[tokio::test]
async fn request_locks_its_own_spelling_and_the_usual_one() {
    let locks = LockClient::in_memory();
    let (upper, simple) = (UUID.to_uppercase(), UUID.replace('-', ""));
    let key = |id: &str| format!("k:{id}");
    let cases: [(_, _, &str, &[&str]); 10] = [
        ("k:<id>", "/{id}", "/007", &["k:007", "k:7"]),
        ("k:<id>", "/{id}", "/-07", &["k:-07", "k:-7"]),
        ("k:<id>", "/{id}", &format!("/{upper}"), &[&key(&upper), &key(UUID)]),
        ("k:<id>", "/{id}", &format!("/{simple}"), &[&key(&simple), &key(UUID)]),
        ("k:<query:id>", "/", "/?id=007", &["k:007", "k:7"]),
        ("k:<a>:<b>", "/{a}/{b}", "/01/02", &["k:01:02", "k:1:02", "k:01:2", "k:1:2"]),
        ("k:<name>", "/{*name}", "/a/07", &["k:a%2F07", "k:a%2F7"]),
        ("k:<path>", "/a/{id}", "/a/07", &["k:%2Fa%2F07", "k:%2Fa%2F7"]),
        ("k:<path>", "/{*name}", "/a%2Fb", &["k:%2Fa%252Fb", "k:%2Fa%2Fb"]),
        ("k:<path>", "/f/{*path}", "/f/a", &["k:%2Ff%2Fa", "k:a"]),
    ];
    for (template, route, uri, keys) in cases {
        locks_each(&locks, &app(&locks, template, route), &post(uri).map(drop), keys).await;
    }
}

#[tokio::test]
async fn uuid_of_only_digits_locks_its_spelling_with_hyphens() {
    let locks = LockClient::in_memory();
    for uuid in ["12345678-1234-4234-8234-123456789012", "00000000-0000-0000-0000-000000000007"] {
        let simple = uuid.replace('-', "");
        let keys = [&format!("k:{simple}"), &*format!("k:{uuid}")];
        let request = post(&format!("/{simple}")).map(drop);

        locks_each(&locks, &app(&locks, "k:<id>", "/{id}"), &request, &keys).await;
    }
}

#[tokio::test(start_paused = true)]
async fn token_of_a_padded_id_is_above_that_of_the_holder_that_it_waited_for() {
    let (store, tokens) = (testkit::Store::memory(), Arc::new(Mutex::new(Vec::new())));
    let seen = tokens.clone();
    let record = async move |held: HeldLock| {
        let token = held.fencing_token().await.unwrap();
        seen.lock().unwrap().push(token);
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let ask_new_instance = async |id| {
        let layer = LockLayer::new(&store.client(), "k:<id>").fencing();
        let app = Router::new().route("/{id}", on_post(record.clone()).route_layer(layer));
        ask(&app, post(id)).await
    };

    join_all(["/7", "/7", "/007", "/7", "/07", "/007"].map(ask_new_instance)).await;

    let tokens = tokens.lock().unwrap();
    assert!(tokens.len() == 6 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[tokio::test]
async fn padded_binary_metadata_also_locks_the_unpadded_value() {
    let locks = LockClient::in_memory();
    let request = with_header(post("/"), "id-bin", "Bw==").map(drop);
    let app = app(&locks, "k:<header:id-bin>", "/");

    locks_each(&locks, &app, &request, &["k:Bw%3D%3D", "k:Bw"]).await;
}

#[tokio::test]
async fn dispatched_request_also_locks_the_path_that_it_was_given() {
    let locks = LockClient::in_memory();
    let inner = app(&locks, "k:<path>", "/inner");
    let dispatch = service_fn(move |mut request: Request<Body>| {
        *request.uri_mut() = http::Uri::from_static("/inner");
        inner.clone().call(request)
    });
    let app = Router::new().route_service("/batch", dispatch);

    locks_each(&locks, &app, &post("/batch").map(drop), &["k:%2Fbatch", "k:%2Finner"]).await;
}

#[tokio::test]
async fn usual_or_typed_value_takes_one_key() {
    let locks = LockClient::in_memory();
    for (template, uri) in
        [("k:<id>", "/7"), ("k:<id>", "/0"), ("k:<id as str>", "/007"), ("k:<id as u64>", "/007")]
    {
        let (layer, locks) = (LockLayer::new(&locks, template), locks.clone());
        let handler = on_post(move || async move { holds(&locks).to_string() });
        let app = Router::new().route("/{id}", handler.route_layer(layer));

        assert_eq!(ask(&app, post(uri)).await.text(), "1", "{template} for {uri}");
    }
}

#[tokio::test]
async fn handler_reenters_either_spelling() {
    let locks = LockClient::in_memory();
    let layer = LockLayer::new(&locks, "k:<id>");
    let both = locks.lock_all(["k:007", "k:7"].map(LockKey::literal)).wait(Duration::ZERO);
    let app = Router::new().route("/{id}", on_post(|| both.run(|_| async {})).route_layer(layer));

    assert_eq!(ask(&app, post("/007")).await.status, 200);
}

#[tokio::test]
async fn reading_that_exceeds_max_key_bytes_does_not_fail_the_request() {
    let simple = UUID.replace('-', "");
    let key = format!("{}:{simple}", "k".repeat(100));
    let locks = LockClient::builder().url("memory:").max_key_bytes(key.len()).build().unwrap();
    let app = app(&locks, format!("{}:<id>", "k".repeat(100)).leak(), "/{id}");

    locks_each(&locks, &app, &post(&format!("/{simple}")).map(drop), &[&key]).await;
}

#[tokio::test(start_paused = true)]
async fn hot_padded_id_passes_both_keys_among_local_waiters() {
    let locks = LockClient::in_memory();
    // A key that went back to the store would get a new owner.
    let owners = async |held: HeldLock| {
        tokio::time::sleep(Duration::from_millis(1)).await;
        ["k:007", "k:7"].map(|key| held.owner_of(LockKey::literal(key)).unwrap()).join(" ")
    };
    let layer = LockLayer::new(&locks, "k:<id>");
    let app = Router::new().route("/{id}", on_post(owners).route_layer(layer));

    let buyers = (0..5).map(|_| app.clone());
    let buyers = buyers.map(|app| tokio::spawn(async move { ask(&app, post("/007")).await.body }));

    let mut owners = Vec::from_iter(join_all(buyers).await.into_iter().map(Result::unwrap));
    owners.dedup();
    assert_eq!(owners.len(), 1, "{owners:?}");
}
