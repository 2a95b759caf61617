//! The warning about an option of a nested call that only the outermost call can honour.

use std::time::{Duration, SystemTime};

use axum::Router;
use axum::routing::post;
use distlock::jobs::TickOutcome;
use distlock::layer::LockLayer;
use distlock::settings::LockOptions;
use distlock::testing::MemoryStore;
use distlock::{LockClient, LockError, LockKey, LockRequest, distributed_lock, lock_template};
use testkit::{CommandLog, RedisServer, http, patient};
use tokio::time::sleep;
use tower::ServiceExt;

use crate::log::{about, warnings};

const MINUTE: Duration = Duration::from_mins(1);
const MOMENT: Duration = Duration::from_millis(10);

const WAIT: &str = "a wait of zero";
const STRICT: &str = "strict";
const BOTH: &str = "strict and a wait of zero";

#[distributed_lock(key = "user", name = "try", wait = "0s")]
async fn try_lock() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "user", name = "once", min_hold = "10ms")]
async fn once() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "user", name = "strict", strict = true)]
async fn strict() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "user", name = "synchronous", strict = true, wait = "0s")]
fn synchronous() -> Result<(), LockError> {
    Ok(())
}

/// Calls each of the functions above.
async fn handler() -> Result<(), LockError> {
    try_lock().await?;
    once().await?;
    strict().await?;
    synchronous()
}

/// What [`handler`] is warned of beneath a call without options.
const OF_HANDLER: [(&str, &str); 4] =
    [("try", WAIT), ("once", WAIT), ("strict", STRICT), ("synchronous", BOTH)];

/// Starts to collect warnings, and makes `locks` the default.
fn listen(locks: LockClient) -> LockClient {
    drop(warnings());
    locks.install_default().unwrap();
    locks
}

fn user(locks: &LockClient) -> LockRequest {
    locks.lock(LockKey::literal("user"))
}

async fn request_through(layer: LockLayer) {
    let app = Router::new().route("/", post(handler).route_layer(layer));
    assert_eq!(app.oneshot(http::post("/")).await.unwrap().status(), 200);
}

/// Asserts that there is one warning for each lock name, with the options that the outer call lacks.
#[track_caller]
fn assert_warned(expected: &[(&str, &str)]) {
    let told = about("the outermost call");
    assert_eq!(told.len(), expected.len(), "{told:#?}");
    for (told, (name, missing)) in told.iter().zip(expected) {
        let fields = format!("distlock.lock={name} distlock.key=user distlock.missing={missing} ");
        assert!(told.starts_with("WARN") && told.ends_with(&fields), "{told}");
    }
}

#[tokio::test(start_paused = true)]
async fn handler_beneath_a_layer_is_warned_of_once_for_each_name() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());

    for _ in 0..3 {
        request_through(LockLayer::new(&locks, "user")).await;
    }

    assert_warned(&OF_HANDLER);
}

#[tokio::test(start_paused = true)]
async fn function_beneath_an_attribute_is_warned_of_whatever_lies_between_them() {
    #[distributed_lock(key = "user")]
    async fn outermost() -> Result<(), LockError> {
        between().await
    }
    #[distributed_lock(key = "user", name = "between", strict = true, wait = "0s")]
    async fn between() -> Result<(), LockError> {
        handler().await
    }
    if testkit::ran_in_own_process() {
        return;
    }
    listen(LockClient::in_memory());

    outermost().await.unwrap();

    assert_warned(&[&[("between", BOTH)][..], &OF_HANDLER].concat());
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_call_is_warned_of_beneath_a_guard() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    // Like a job, this call is not reentrant. But the user chooses its options.
    let guard = user(&locks).not_reentrant().acquire().await.unwrap();
    let calls = async {
        assert!(user(&locks).name("guard").try_acquire().await.unwrap().is_some());
        let keys = locks.lock_all([LockKey::literal("user")]).name("keys");
        keys.strict().run(|_| async {}).await.unwrap();
        let sibling = user(&locks).run(|_| sleep(MOMENT));
        let behind = user(&locks).name("behind a sibling").strict().run(|_| async {});
        tokio::try_join!(biased; sibling, behind).unwrap();
        let layer = LockLayer::new(&locks, "user").name("layer").wait(Duration::ZERO);
        request_through(layer).await;
    };

    guard.scope(calls).await.unwrap();

    let first = [("guard", WAIT), ("keys", STRICT), ("behind a sibling", STRICT), ("layer", WAIT)];
    assert_warned(&[first, OF_HANDLER].concat());
}

#[tokio::test(start_paused = true)]
async fn warning_names_only_what_the_outermost_call_lacks() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    let both = |name| user(&locks).name(name).strict().wait(Duration::ZERO).run(|_| async {});

    user(&locks).strict().run(|_| both("a")).await.unwrap().unwrap();
    user(&locks).wait(Duration::ZERO).run(|_| both("b")).await.unwrap().unwrap();

    assert_warned(&[("a", WAIT), ("b", STRICT)]);
}

#[tokio::test(start_paused = true)]
async fn outermost_call_that_has_the_options_from_any_place_is_silent() {
    lock_template! { DECLARED = "user", strict = true, wait = "0s" }
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    let layer = || LockLayer::new(&locks, "user").strict();
    let builder = LockClient::builder().memory_store(MemoryStore::new());
    let defaults = builder.strict().wait(Duration::ZERO).build().unwrap();

    for layer in [layer().wait(Duration::ZERO), layer().min_hold(MOMENT), layer().max_waiters(0)] {
        request_through(layer).await;
        sleep(MINUTE).await;
    }
    locks.lock(DECLARED.key()).run(|_| handler()).await.unwrap().unwrap();
    sleep(MINUTE).await;
    let keys = locks.lock_all(["other", "user"].map(LockKey::literal));
    keys.strict().wait(Duration::ZERO).run(|_| handler()).await.unwrap().unwrap();
    defaults.scope_default(user(&defaults).run(|_| handler())).await.unwrap().unwrap();

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn options_of_a_template_or_the_client_are_silent() {
    lock_template! {
        TRY = "user", wait = "0s";
        ONCE = "user", min_hold = "10ms";
        STRICTLY = "user", strict = true
    }
    #[distributed_lock(key = &key, lease = "5s")]
    async fn inherits(key: LockKey) -> Result<(), LockError> {
        Ok(())
    }
    if testkit::ran_in_own_process() {
        return;
    }
    let builder = LockClient::builder().memory_store(MemoryStore::new());
    let locks = listen(builder.strict().wait(Duration::ZERO).build().unwrap());
    let outermost = user(&locks).wait(MINUTE).options(LockOptions::new().set_strict(false));
    let calls = outermost.run(async |_| {
        for key in [LockKey::literal("user"), TRY.key(), ONCE.key(), STRICTLY.key()] {
            inherits(key.clone()).await.unwrap();
            locks.lock_all([key]).run(|_| async {}).await.unwrap();
        }
    });

    calls.await.unwrap();

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nested_call_that_waits_or_turns_the_options_off_is_silent() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    let calls = user(&locks).run(async |_| {
        for options in [
            // A rate limit: the next caller is meant to wait.
            LockOptions::new().min_hold(MOMENT).wait(MINUTE),
            LockOptions::new().min_hold(Duration::ZERO).set_strict(false),
        ] {
            user(&locks).options(options).run(|_| async {}).await.unwrap();
        }
    });

    calls.await.unwrap();

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_under_a_job_a_leader_or_attach_are_silent() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    let key = LockKey::literal("user");
    let work = async || user(&locks).run(|_| handler()).await.unwrap().unwrap();

    // Real time runs ahead of the job's paused clock, so the present may not be due yet.
    let job = locks.job(&key).at(SystemTime::now() - MINUTE / 2);
    assert_eq!(job.run_once(|_| work()).await.unwrap(), TickOutcome::Done);
    locks.leader(&key).run(|_| work()).await.unwrap();
    let detached = user(&locks).acquire().await.unwrap().detach(MINUTE).await.unwrap();
    locks.attach(&detached).await.unwrap().scope(work()).await.unwrap();

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn call_that_also_takes_a_new_key_is_silent() {
    #[distributed_lock(keys = ["user", "<other>"], strict = true, wait = "0s")]
    async fn with(other: &str) -> Result<(), LockError> {
        Ok(())
    }
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = listen(LockClient::in_memory());
    // One key sorts before the held one, and one after it.
    let calls = user(&locks).run(async |_| with("account").await.and(with("wallet").await));

    calls.await.unwrap().unwrap();

    assert_eq!(*warnings(), [""; 0]);
}

#[tokio::test]
async fn call_that_is_warned_of_sends_no_command() {
    #[distributed_lock(key = "user")]
    async fn attribute(calls: usize) -> Result<(), LockError> {
        nested(calls).await
    }
    async fn nested(calls: usize) -> Result<(), LockError> {
        for _ in 0..calls {
            try_lock().await?;
            strict().await?;
        }
        Ok(())
    }
    if testkit::ran_in_own_process() {
        return;
    }
    let server = RedisServer::start();
    // No renewal falls into the test.
    let builder = patient(server.url()).wait(MINUTE).lease(60 * MINUTE);
    let locks = listen(builder.connect().await.unwrap());
    attribute(0).await.unwrap();
    let log = CommandLog::start(&server);
    let commands_with = async |calls| {
        let start = log.mark();
        attribute(calls).await.unwrap();
        let method = post(move || nested(calls)).route_layer(LockLayer::new(&locks, "user"));
        let response = Router::new().route("/", method).oneshot(http::post("/")).await.unwrap();
        assert_eq!(response.status(), 200);
        let guard = user(&locks).acquire().await.unwrap();
        guard.scope(nested(calls)).await.unwrap().unwrap();
        guard.release().await.unwrap();
        log.since(start)
    };

    let (without, with) = (commands_with(0).await, commands_with(50).await);

    assert!(!without.is_empty());
    assert_eq!(with.len(), without.len(), "{with:#?}");
    assert_warned(&[("try", WAIT), ("strict", STRICT)]);
}
