//! The exact responses to rejected requests.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post as on_post;
use distlock::layer::{Hold, LockLayer};
use distlock::settings::LockOptions;
use distlock::{HeldLock, LockClient, LockErrorKind};
use http::{Request, Response, StatusCode};
use testkit::{RedisServer, Store, on_basic_stores, unique_key};

use crate::kit::{
    Answer, Door, LONG, QUEUED, ask, connected, grpc, hold, patient, post, slack, with_header,
};

async fn key_of(held: Option<HeldLock>) -> String {
    held.map_or_else(|| "unlocked".to_owned(), |held| held.key().to_owned())
}

fn app(layer: LockLayer) -> Router {
    Router::new().route("/", on_post(key_of).layer(layer))
}

fn slow_app(layer: LockLayer, door: &Door) -> Router {
    let door = door.clone();
    let handler = move || async move { door.pass().await };
    Router::new().route("/", on_post(handler).layer(layer))
}

#[derive(Debug, PartialEq)]
struct Seen {
    status: u16,
    headers: Vec<(String, String)>,
    body: String,
}

impl From<Answer> for Seen {
    fn from(answer: Answer) -> Self {
        let headers = answer.headers.iter();
        let headers =
            headers.map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
        Self {
            status: answer.status.as_u16(),
            headers: headers.collect(),
            body: answer.text().into(),
        }
    }
}

fn seen(status: u16, headers: &[(&str, &str)], body: &str) -> Seen {
    let headers = headers.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    Seen { status, headers, body: body.into() }
}

/// A lease that has just under twenty seconds left after a wait of `QUEUED`. Its first renewal is
/// due long after two such waits.
const TWENTY_SECONDS_LATER: Duration = QUEUED.saturating_add(Duration::from_millis(19_800));

/// Checks that `answer` asks to retry when that lease ends, and returns the header. It is exactly
/// 20 if time is paused; otherwise the delays of a busy machine have used up some of the lease.
fn retry_after(answer: &Answer, store: &Store) -> String {
    let seconds = answer.header("retry-after").unwrap_or_else(|| panic!("{answer:?}"));
    let expected = (20 - slack(store).as_secs())..=20;
    assert!(expected.contains(&seconds.parse::<u64>().unwrap()), "{answer:?}");
    seconds.to_owned()
}

on_basic_stores! {
    async fn busy_lock_is_423_and_aborted(store: Store): leases short {
        let key = unique_key("layer");
        let app = app(LockLayer::new(&connected(&store).await, key.clone()).wait(QUEUED));
        let holder = patient(&store).lease(TWENTY_SECONDS_LATER).build().unwrap();
        let _held = hold(&holder, &key).await;

        let answer = ask(&app, post("/")).await;
        let seconds = retry_after(&answer, &store);
        assert_eq!(
            Seen::from(answer),
            seen(
                423,
                &[
                    ("content-type", "application/problem+json"),
                    ("retry-after", seconds.as_str()),
                    ("content-length", "184"),
                ],
                "{\"type\":\"urn:distlock:busy\",\"title\":\"Busy\",\"status\":423,\
                 \"detail\":\"This resource is in use, or was used too recently. Nothing was done; try again later.\",\
                 \"reason\":\"no-conflicting-lock\"}",
            )
        );
        let answer = ask(&app, grpc("/")).await;
        assert_eq!((answer.status, answer.text()), (StatusCode::OK, ""));
        assert_eq!(answer.header("content-type"), Some("application/grpc"));
        assert_eq!(answer.header("grpc-status"), Some("10"));
        assert_eq!(
            answer.header("grpc-message"),
            Some("This resource is in use, or was used too recently. Nothing was done; try again later.")
        );
        assert!(answer.header("grpc-status-details-bin").is_some());
        // It would replace the backoff of the client's retry policy.
        assert_eq!(answer.header("grpc-retry-pushback-ms"), None);
    }
}

/// Sends one request of each protocol and checks what is answered.
async fn expect(app: &Router, (status, name, code): (u16, &str, &str)) {
    let answer = ask(app, post("/")).await;
    assert_eq!(answer.status, status, "{}", answer.text());
    assert_eq!(answer.header("content-type"), Some("application/problem+json"));
    assert!(answer.text().starts_with(&format!("{{\"type\":\"urn:distlock:{name}\"")));
    let answer = ask(app, grpc("/")).await;
    assert_eq!((answer.status, answer.text()), (StatusCode::OK, ""));
    assert_eq!(answer.header("grpc-status"), Some(code), "{:?}", answer.headers);
}

on_basic_stores! {
    async fn busy_lock_without_a_wait_is_423_too(store: Store) {
        let key = unique_key("layer");
        let _held = hold(&store.client(), &key).await;

        let layer = LockLayer::new(&connected(&store).await, key).wait(Duration::ZERO);
        expect(&app(layer), (423, "busy", "10")).await;
    }
}

on_basic_stores! {
    async fn full_queue_is_429_and_resource_exhausted(store: Store) {
        let key = unique_key("layer");
        let client = connected(&store).await;
        let door = Door::closed();
        let app = slow_app(LockLayer::new(&client, key).max_waiters(0), &door);
        let first = tokio::spawn({
            let app = app.clone();
            async move { ask(&app, post("/")).await }
        });
        door.wait_for_entry(1).await;

        expect(&app, (429, "queue-full", "8")).await;
        door.let_in(1);
        assert_eq!(first.await.unwrap().status, StatusCode::OK);
    }
}

#[tokio::test]
async fn as_many_requests_are_let_in_as_max_holders_says() {
    let door = Door::closed();
    let layer =
        LockLayer::new(&LockClient::in_memory(), "layer").max_holders(2).wait(Duration::ZERO);
    let app = slow_app(layer, &door);
    let two = [(); 2].map(|()| {
        let app = app.clone();
        tokio::spawn(async move { ask(&app, post("/")).await })
    });
    door.wait_for_entry(2).await;

    expect(&app, (423, "busy", "10")).await;
    door.let_in(2);
    for request in two {
        assert_eq!(request.await.unwrap().status, StatusCode::OK);
    }
}

#[tokio::test]
async fn silent_store_is_503_and_unavailable_and_the_handler_does_not_run() {
    let server = RedisServer::start();
    let client = LockClient::builder().url(server.url()).build().unwrap();
    let door = Door::open();
    let layer = LockLayer::new(&client, "layer").wait(Duration::from_millis(500));
    let app = slow_app(layer.clone(), &door);

    server.kill();
    expect(&app, (503, "unavailable", "14")).await;
    assert_eq!(door.entered(), 0);

    // Only the layer's own setting can make it fail open.
    let app = slow_app(layer.run_unlocked_if_unavailable(), &door);
    assert_eq!(ask(&app, post("/")).await.status, StatusCode::OK);
    assert_eq!(door.entered(), 1);
}

on_basic_stores! {
    async fn lock_lost_in_the_handler_is_503_and_aborted_and_the_handler_is_dropped(store: Store) {
        let key = unique_key("layer");
        let door = Door::closed();
        let layer = LockLayer::new(&store.client(), key.clone()).lease(Duration::from_millis(2_000));
        let app = slow_app(layer, &door);
        for (number, request) in [post("/"), grpc("/")].into_iter().enumerate() {
            let is_grpc = number == 1;
            let asked = tokio::spawn({
                let app = app.clone();
                async move { ask(&app, request).await }
            });
            door.wait_for_entry(number + 1).await;

            store.remove(&key).await;
            let answer = asked.await.unwrap();

            assert_eq!(door.finished(), 0);
            if is_grpc {
                assert_eq!(answer.header("grpc-status"), Some("10"));
                assert!(answer.header("grpc-message").unwrap().contains("is unknown"));
                // A negative value tells the client not to retry automatically.
                assert_eq!(answer.header("grpc-retry-pushback-ms"), Some("-1"));
            } else {
                assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
                assert_eq!(
                    answer.text(),
                    "{\"type\":\"urn:distlock:lost\",\"title\":\"Interrupted\",\"status\":500,\
                     \"detail\":\"The request lost its lock. The outcome is unknown; \
                     check before trying again.\"}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lock_lost_before_the_response_has_an_unknown_outcome_with_either_hold() {
    for hold in [Hold::UntilResponse, Hold::UntilBodyEnd] {
        let (store, door) = (Store::memory(), Door::closed());
        let layer = LockLayer::new(&store.client(), "layer").hold(hold);
        let app = slow_app(layer, &door);

        let (answer, ()) = tokio::join!(ask(&app, post("/")), async {
            door.wait_for_entry(1).await;
            store.remove("layer").await;
        });

        assert_eq!(door.inside(), 0, "the handler is dropped");
        assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR, "{hold:?}");
        assert!(answer.text().contains("The outcome is unknown"), "{hold:?}: {answer:?}");
    }
}

on_basic_stores! {
    async fn hold_limit_is_500_and_aborted(store: Store) {
        // The lock must be renewed once to reach its limit, and two seconds are left for that.
        let layer = LockLayer::new(&connected(&store).await, unique_key("layer"))
            .lease(Duration::from_millis(3_000))
            .max_hold(Duration::from_millis(3_100));

        expect(&slow_app(layer, &Door::closed()), (500, "hold-limit", "10")).await;
    }
}

on_basic_stores! {
    async fn shut_down_is_503_and_unavailable_unless_the_handler_has_begun(store: Store) {
        let (client, door) = (store.client(), Door::closed());
        let app = slow_app(LockLayer::new(&client, unique_key("layer")), &door);
        let running = tokio::spawn({
            let app = app.clone();
            async move { ask(&app, post("/")).await }
        });
        door.wait_for_entry(1).await;

        client.shutdown(Duration::from_millis(50)).await.unwrap();

        let stopped = running.await.unwrap();
        assert_eq!(stopped.status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(stopped.text().contains("urn:distlock:shut-down"), "{}", stopped.text());
        assert!(stopped.text().contains("check before trying again"), "{}", stopped.text());
        expect(&app, (503, "shut-down", "14")).await;
    }
}

on_basic_stores! {
    async fn empty_part_of_the_key_is_400_and_invalid_argument(store: Store) {
        let layer = LockLayer::new(&store.client(), "layer:<header:x-tenant>");

        expect(&app(layer), (400, "invalid-key", "3")).await;
    }
}

on_basic_stores! {
    async fn faults_of_the_service_are_500_and_internal(store: Store): foreign {
        let key = unique_key("layer");
        let client = store.client();
        let internal = (500, "internal", "13");

        let short = LockLayer::new(&client, key.clone()).lease(Duration::from_millis(1));
        assert_eq!(short.check().unwrap_err().kind(), LockErrorKind::Config);
        expect(&app(short), internal).await;

        let once = LockLayer::new(&client, key.clone());
        let twice = Router::new().route(
            "/",
            on_post(key_of).route_layer(once.clone().not_reentrant()).route_layer(once.clone()),
        );
        expect(&twice, internal).await;

        store.put_foreign(&key, "no lock", None).await;
        expect(&app(once), internal).await;
        assert_eq!(store.owner_of(&key).await.as_deref(), Some("no lock"));
    }
}

on_basic_stores! {
    async fn strict_layer_reports_a_loss_that_the_release_finds(store: Store): leases unwatched {
        let key = unique_key("layer");
        let door = Door::closed();
        let layer = LockLayer::new(&store.client(), key.clone()).strict();
        let app = slow_app(layer, &door);
        let asked = tokio::spawn(async move { ask(&app, post("/")).await });
        door.wait_for_entry(1).await;
        store.put_foreign(&key, "other", Some(LONG)).await;

        door.let_in(1);

        let answer = asked.await.unwrap();
        assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
        assert!(answer.text().contains("urn:distlock:lost-completed"), "{}", answer.text());
        assert_eq!(door.finished(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn strict_layer_that_replaces_a_refusal_says_that_the_work_may_not_be_done() {
    let store = Store::memory();
    let layer = LockLayer::new(&store.client(), "layer:refused").strict();
    let refuse = move || async move {
        store.remove("layer:refused").await;
        StatusCode::CONFLICT
    };

    let answer = ask(&Router::new().route("/", on_post(refuse).layer(layer)), post("/")).await;

    let text = answer.text();
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(text.contains("urn:distlock:lost-completed"), "{text}");
    assert!(text.contains("may not be done") && !text.contains("Carried out"), "{text}");
}

on_basic_stores! {
    async fn answers_name_key_and_owner_only_if_asked_to(store: Store) {
        let key = unique_key("layer\"");
        let layer = LockLayer::new(&connected(&store).await, key.clone()).wait(Duration::ZERO);
        let other = store.client();
        let _held = hold(&other, &key).await;

        let silent = ask(&app(layer.clone()), post("/")).await;
        assert!(!silent.text().contains("layer") && !silent.text().contains(other.instance()));
        let open = app(layer.disclose_key_and_owner());
        let answer = ask(&open, post("/")).await;
        let shown = format!("\"key\":\"{}\",\"owner\":\"{}/", key.replace('"', "\\\""), other.instance());
        assert!(answer.text().contains(&shown), "{}", answer.text());
        let answer = ask(&open, grpc("/")).await;
        assert!(answer.header("grpc-message").unwrap().contains(&format!("(key: {key})")));
    }
}

on_basic_stores! {
    async fn answer_can_be_replaced(store: Store) {
        let key = unique_key("layer");
        let layer = LockLayer::new(&connected(&store).await, key.clone()).wait(Duration::ZERO);
        let layer = layer.on_rejected(|rejection| {
            let wants_german = rejection.headers().get("accept-language").is_some();
            let text = if wants_german { "Besetzt." } else { "System busy, please retry." };
            let about = format!("{} {} {:?}", rejection.method(), rejection.uri(), rejection.error().kind());
            assert_eq!(about, "POST / Timeout");
            Response::builder().status(rejection.status()).header("x-own", "1").body(text).unwrap()
        });
        let _held = hold(&store.client(), &key).await;

        assert_eq!(
            Seen::from(ask(&app(layer.clone()), with_header(post("/"), "accept-language", "de")).await),
            seen(423, &[("x-own", "1"), ("content-length", "8")], "Besetzt.")
        );
        assert_eq!(ask(&app(layer), post("/")).await.text(), "System busy, please retry.");
    }
}

on_basic_stores! {
    async fn own_answer_may_start_from_the_usual_one(store: Store) {
        let key = unique_key("layer");
        let layer = LockLayer::new(&connected(&store).await, key.clone()).wait(Duration::ZERO);
        let layer = layer.on_rejected(|rejection| {
            let mut response = rejection.response();
            if !rejection.is_grpc() {
                response.headers_mut().insert("retry-after", "1".parse().unwrap());
            }
            response
        });
        let _held = hold(&store.client(), &key).await;

        let answer = ask(&app(layer.clone()), post("/")).await;
        assert_eq!(answer.header("retry-after"), Some("1"));
        assert_eq!(ask(&app(layer), grpc("/")).await.header("grpc-status"), Some("10"));
    }
}

#[tokio::test]
async fn answer_to_a_browser_that_speaks_grpc_is_of_its_kind() {
    let client = LockClient::in_memory();
    let layer = LockLayer::new(&client, "layer:<header:x-tenant>");
    let mut request: Request<Body> = post("/");
    request.headers_mut().insert("content-type", "application/grpc-web+proto".parse().unwrap());

    let answer = ask(&app(layer), request).await;

    assert_eq!(answer.header("content-type"), Some("application/grpc-web+proto"));
    assert_eq!(answer.header("grpc-status"), Some("3"));
}

on_basic_stores! {
    async fn options_are_taken_over_as_a_whole(store: Store) {
        let key = unique_key("layer");
        let options = LockOptions::new().wait(Duration::ZERO);
        let layer = LockLayer::new(&connected(&store).await, key.clone()).options(options).name("n");
        let _held = hold(&store.client(), &key).await;

        assert_eq!(ask(&app(layer), post("/")).await.status, StatusCode::LOCKED);
    }
}

on_basic_stores! {
    async fn holder_of_this_very_process_is_known_as_well(store: Store): leases short {
        let client = patient(&store).lease(TWENTY_SECONDS_LATER).build().unwrap();
        let key = unique_key("layer");
        let _held = hold(&client, &key).await;
        let layer = LockLayer::new(&client, key).wait(QUEUED);

        let answer = ask(&app(layer), post("/")).await;

        assert_eq!(answer.status, StatusCode::LOCKED);
        retry_after(&answer, &store);
    }
}

#[tokio::test(start_paused = true)]
async fn retry_after_is_the_usual_hold_times_the_queue_unless_the_holder_only_keeps_the_key() {
    let store = Store::memory();
    let (client, other) = (store.client(), store.builder().lease(LONG).build().unwrap());
    let sale = |client: &LockClient| client.lock(distlock::LockKey::literal("sku")).name("sale");
    for _ in 0..10 {
        sale(&client).run(|_| tokio::time::sleep(Duration::from_millis(900))).await.unwrap();
    }
    let app = app(LockLayer::new(&client, "sku").options(LockOptions::new().name("sale")));
    let seconds = async || ask(&app, post("/")).await.header("retry-after").unwrap().to_owned();
    let rest_of_lease = async || {
        let left = store.remaining("sku").await.unwrap();
        left.as_millis().div_ceil(1000).to_string()
    };

    let guard = sale(&other).acquire().await.unwrap();
    assert_eq!(seconds().await, "1");
    let error = sale(&client).acquire().await.unwrap_err();
    assert!(error.retry_after().unwrap() > LONG / 2, "the error still has the lease: {error:?}");
    let queue = [(); 3].map(|()| tokio::spawn(sale(&client).wait(LONG).acquire()));
    assert_eq!(seconds().await, "4");
    queue.iter().for_each(tokio::task::JoinHandle::abort);

    guard.detach(LONG).await.unwrap();
    assert_eq!(seconds().await, rest_of_lease().await, "detached");
    store.remove("sku").await;
    sale(&other).min_hold(LONG).wait(LONG).run(|_| async {}).await.unwrap();
    assert_eq!(seconds().await, rest_of_lease().await, "resting");
}

#[tokio::test]
async fn silent_store_is_not_called_another_request() {
    let proxy = testkit::Proxy::start(RedisServer::shared().address());
    let client = testkit::patient(proxy.url()).connect().await.unwrap();
    let app = app(LockLayer::new(&client, "unanswered").wait(Duration::from_millis(50)));
    proxy.stall();

    let answer = ask(&app, post("/")).await;

    assert_eq!(answer.status, StatusCode::LOCKED);
    for text in ["urn:distlock:busy", "The lock service did not answer in time. Nothing was done"] {
        assert!(answer.text().contains(text), "{}", answer.text());
    }
}
