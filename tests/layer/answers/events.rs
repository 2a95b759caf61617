//! The layer's log events.

use std::time::Duration;

use axum::Router;
use axum::routing::post as on_post;
use distlock::layer::{LockLayer, RequestHead};
use distlock::{HeldLock, LockClient, LockKey};
use http::StatusCode;
use testkit::logged::ThreadLog;
use testkit::{Data, RedisServer, eventually};
use tracing::Level;

use crate::answers::own_answers::rejecting;
use crate::kit::{SOON, ask, get, hold, post, with_header};

/// Notes the level, the error and the message of each event of the library.
struct Notes(ThreadLog);

impl Notes {
    fn take(&self) -> Vec<(Level, String, String)> {
        let entries = self.0.take().into_iter();
        entries
            .filter_map(|it| Some((it.level?, it.field("distlock.error"), it.field("message"))))
            // Each hold has these two, also the ones that a test takes itself.
            .filter(|(.., message)| message != "lock acquired" && message != "lock released")
            .collect()
    }

    /// Takes the messages of all warnings recorded so far.
    fn warnings(&self) -> Vec<String> {
        let warnings = self.take().into_iter().filter(|(level, ..)| *level == Level::WARN);
        warnings.map(|(.., message)| message).collect()
    }
}

#[tokio::test]
async fn faults_of_the_service_are_errors_and_contention_is_not() {
    let notes = Notes(ThreadLog::listen());
    let client = LockClient::in_memory();
    let layer = LockLayer::new(&client, "layer:trace").wait(Duration::ZERO);
    let app = |layer| Router::new().route("/", on_post(|| async {}).route_layer(layer));
    let noted = || notes.take();

    let held = hold(&client, "layer:trace").await;
    assert_eq!(ask(&app(layer.clone()), post("/")).await.status, StatusCode::LOCKED);
    drop(held);
    let [(level, error, _)] = &noted()[..] else { panic!("one event") };
    assert_eq!(*level, Level::DEBUG);
    assert!(error.contains("layer:trace"), "{error}");

    let short = layer.lease(Duration::from_millis(1));
    let answer = ask(&app(short), post("/")).await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
    let [(level, error, _)] = &noted()[..] else { panic!("one event") };
    assert_eq!(*level, Level::ERROR);
    assert!(error.contains("lease is 1ms"), "{error}");

    let demanding = Router::new().route("/", on_post(|_: HeldLock| async {}));
    ask(&demanding, post("/")).await;
    let [(level, error, _)] = &noted()[..] else { panic!("one event") };
    assert_eq!(*level, Level::ERROR);
    assert!(error.contains("mount a LockLayer"), "{error}");
}

#[tokio::test]
async fn work_of_a_fallback_without_its_lock_is_warned_of_once() {
    let notes = Notes(ThreadLog::listen());
    let client = LockClient::in_memory();
    let layer = || LockLayer::new(&client, "layer:<path>");
    let unknown = Router::new().layer(layer());
    let missing = Router::new().fallback(|| async { StatusCode::NOT_FOUND }).layer(layer());
    let at_work = Router::new().fallback(|| async { "done" }).layer(layer());

    for app in [&unknown, &missing] {
        assert_eq!(ask(app, get("/x")).await.status, StatusCode::NOT_FOUND);
    }
    // axum shows no fallback to a `route_layer`.
    let is_locked = async |lock: Option<HeldLock>| lock.is_some().to_string();
    let routes = || Router::new().route("/", on_post(async || ())).fallback(is_locked);
    for (app, locks) in [
        (routes().route_layer(layer()), "false"),
        (routes().route_layer(layer().lock_unmatched()), "false"),
        (routes().layer(layer().lock_unmatched()), "true"),
    ] {
        assert_eq!(ask(&app, get("/x")).await.text(), locks);
    }
    assert_eq!(notes.warnings(), [""; 0]);
    for _ in 0..3 {
        assert_eq!(ask(&at_work, get("/x")).await.text(), "done");
    }
    let [warning] = &notes.warnings()[..] else { panic!("one warning") };
    assert!(warning.contains("LockLayer::lock_unmatched()"), "{warning}");
}

#[tokio::test]
async fn request_that_is_kept_from_a_fallback_is_warned_of_once() {
    let notes = Notes(ThreadLog::listen());
    let layer = LockLayer::new(&LockClient::in_memory(), "layer:<header:x-tenant>");
    let app = Router::new().fallback(async || "done").layer(layer);

    for _ in 0..3 {
        assert_eq!(ask(&app, post("/credit")).await.status, StatusCode::NOT_FOUND);
    }

    let [warning] = &notes.warnings()[..] else { panic!("one warning") };
    assert!(warning.contains("route_layer"), "{warning}");
}

#[tokio::test]
async fn lost_store_is_one_line_and_so_is_its_return() {
    let notes = Notes(ThreadLog::listen());
    let server = RedisServer::start();
    let client = LockClient::builder().url(server.url()).build().unwrap();
    let layer = LockLayer::new(&client, "layer:outage");
    let app =
        |wait| Router::new().route("/", on_post(|| async {}).route_layer(layer.clone().wait(wait)));
    let (patient, hasty) = (app(SOON), app(Duration::from_millis(500)));
    assert_eq!(ask(&patient, post("/")).await.status, StatusCode::OK);

    server.kill();
    for _ in 0..4 {
        assert_eq!(ask(&hasty, post("/")).await.status, StatusCode::SERVICE_UNAVAILABLE);
    }
    let [lost] = &notes.warnings()[..] else { panic!("one warning") };
    assert!(lost.contains("the lock store is unavailable"), "{lost}");

    server.restart(Data::Lost);
    // The store counts as back once no call has failed for a while.
    let mut warnings = Vec::new();
    eventually("it is back", SOON, async || {
        ask(&patient, post("/")).await;
        warnings.extend(notes.warnings());
        !warnings.is_empty()
    })
    .await;
    let [back] = &warnings[..] else { panic!("one warning: {warnings:?}") };
    assert!(back.contains("the lock store is back"), "{back}");
}

#[tokio::test]
async fn ambiguous_placeholder_keeps_its_key_and_is_warned_of_once() {
    let notes = Notes(ThreadLog::listen());
    let client = LockClient::in_memory();
    for (template, outer, inner, key, expected) in [
        ("k:<path>", "/1", "/{*path}", "k:%2F1%2F2", Some("`<path>` locks the whole path")),
        ("k:<method>", "/1", "/{method}", "k:POST", Some("`<method>` locks the HTTP method")),
        ("k:<id as u64>", "/{id}", "/{id}", "k:2", Some("`<id>` locks every")),
        ("k:<id as u64>", "/{id}", "/{path}", "k:1", None),
        ("k:<path>", "/{id}", "/{id}", "k:%2F1%2F2", None),
    ] {
        for (checks, requests) in [(1, 0), (0, 2), (2, 2)] {
            let layer = LockLayer::new(&client, template);
            for _ in 0..checks {
                layer.check_path(&format!("{outer}{inner}")).unwrap();
            }
            let handler = on_post(async |held: HeldLock| held.key().to_owned()).route_layer(layer);
            let app = Router::new().nest(outer, Router::new().route(inner, handler));
            for _ in 0..requests {
                assert_eq!(ask(&app, post("/1/2")).await.text(), key);
            }

            match (&notes.take()[..], expected) {
                ([], None) => {}
                ([(Level::WARN, error, message)], Some(expected)) => {
                    assert!(error.contains(expected), "{error}");
                    assert!(message.contains("rename the path parameter"), "{message}");
                }
                (events, _) => panic!("{template} on {outer}{inner}: {events:?}"),
            }
        }
    }
}

#[tokio::test]
async fn server_error_of_a_key_function_is_a_warning_that_does_not_flood() {
    // The limit on warnings is shared by the whole process.
    if testkit::ran_in_own_process() {
        return;
    }
    let notes = Notes(ThreadLog::listen());
    for (status, expected) in [(401, Level::DEBUG), (500, Level::WARN), (503, Level::WARN)] {
        ask(&rejecting(StatusCode::from_u16(status).unwrap()), post("/cart")).await;

        let [(level, error, _)] = &notes.take()[..] else { panic!("one event") };
        assert_eq!(*level, expected);
        assert!(error.contains(&status.to_string()), "{error}");
    }

    let app = rejecting(StatusCode::BAD_GATEWAY);
    for _ in 0..200 {
        ask(&app, post("/cart")).await;
    }
    assert!((1..50).contains(&notes.warnings().len()));
}

#[tokio::test(start_paused = true)]
async fn timeout_names_its_key_before_any_hint() {
    let notes = Notes(ThreadLog::listen());
    let client = LockClient::in_memory();
    let _held = hold(&client, "stock:7").await;
    let app = Router::new()
        .route("/", on_post(async || ()).route_layer(LockLayer::new(&client, "stock:7")))
        .layer(LockLayer::new(&client, "order:1"));

    ask(&app, post("/")).await;

    let [(_, error, _)] = &notes.take()[..] else { panic!("one event") };
    assert!(error.starts_with("timed out because the lock is busy (key \"stock:7\""), "{error}");
    for hint in ["likely self-deadlock", "while holding order:1", "outermost call"] {
        assert!(error.contains(hint), "{error}");
    }
}

#[tokio::test]
async fn layer_with_a_key_function_warns_if_the_unlocked_fallback_answers_201() {
    let notes = Notes(ThreadLog::listen());
    let key = |_: &RequestHead<'_>| LockKey::literal("layer:created");
    let layer = LockLayer::with_key(&LockClient::in_memory(), key);
    layer.check_path("/any/{path}").unwrap();

    ask(&Router::new().fallback(async || StatusCode::CREATED).layer(layer), get("/x")).await;

    let [warning] = &notes.warnings()[..] else { panic!("one warning") };
    assert!(warning.contains("LockLayer::lock_unmatched()"), "{warning}");
}

#[tokio::test]
async fn request_that_a_key_function_logs_shows_no_query_and_no_header_value() {
    let key = |request: &RequestHead<'_>| {
        let shown = format!("{request:?}");
        assert!(shown.contains("authorization") && !shown.contains("sesame"), "{shown}");
        LockKey::literal("layer:shown")
    };
    let layer = LockLayer::with_key(&LockClient::in_memory(), key);
    let app = Router::new().route("/", on_post(async |_: HeldLock| ()).route_layer(layer));

    let answer = ask(&app, with_header(post("/?token=sesame"), "authorization", "sesame")).await;

    assert_eq!(answer.status, StatusCode::OK);
}
