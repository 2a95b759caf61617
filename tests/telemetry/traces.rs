//! The spans of locks, as OpenTelemetry receives them.

use std::io;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use distlock::{LockClient, LockError, LockKey, distributed_lock, lock_key};
use futures_util::FutureExt;
use opentelemetry::trace::{SpanId, Status, TracerProvider};
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData};
use tokio::time::sleep;
use tracing::level_filters::LevelFilter;
use tracing::{Instrument, debug_span, info_span};
use tracing_subscriber::layer::{Layer, SubscriberExt};

use self::exporter::{EndedSpans, field};

#[path = "../../examples/traces/exporter.rs"]
mod exporter;

static SPANS: LazyLock<EndedSpans> = LazyLock::new(EndedSpans::install);

fn client() -> LockClient {
    LazyLock::force(&SPANS);
    LockClient::in_memory()
}

/// The finished spans called `name` whose field `by` equals `value`.
fn found(name: &str, by: &str, value: &str) -> Vec<SpanData> {
    let is_it = |span: &SpanData| span.name == name && field(span, by).as_deref() == Some(value);
    SPANS.all().into_iter().filter(is_it).collect()
}

fn only(name: &str, by: &str, value: &str) -> SpanData {
    let mut spans = found(name, by, value);
    assert_eq!(spans.len(), 1, "{spans:?}");
    spans.remove(0)
}

/// The id of the ended span with that name.
fn id(name: &str) -> SpanId {
    let all = SPANS.all();
    all.iter().find(|span| span.name == name).expect("a span").span_context.span_id()
}

#[tokio::test]
async fn wait_and_hold_are_spans_of_the_calling_code() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let sku_id = 7;
    let call = async {
        let guard = locks.lock(lock_key!("traced:<sku_id>")).acquire().await.unwrap();
        let owner = guard.owner().to_owned();
        guard.release().await.unwrap();
        owner
    };
    let owner = call.instrument(info_span!("request")).await;

    let acquire = only("distlock.acquire", "distlock.owner", &owner);
    let hold = only("distlock.hold", "distlock.owner", &owner);
    for span in [&acquire, &hold] {
        assert_eq!(field(span, "distlock.lock").unwrap(), "traced:<sku_id>");
        assert_eq!(field(span, "distlock.key").unwrap(), "traced:7");
        assert_eq!(span.parent_span_id, id("request"));
    }
    assert_eq!(field(&acquire, "distlock.outcome").unwrap(), "acquired");
    assert_eq!(field(&hold, "distlock.end").unwrap(), "released");
    assert_eq!(hold.links.links[0].span_context, acquire.span_context);
}

#[tokio::test(start_paused = true)]
async fn call_without_a_lock_says_why() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let guard = locks.lock(lock_key!("refused")).name("holder").acquire().await.unwrap();

    locks.lock(lock_key!("refused")).acquire().await.unwrap_err();
    assert!(locks.lock(lock_key!("refused")).try_acquire().await.unwrap().is_none());

    let refused = found("distlock.acquire", "distlock.lock", "refused");
    let outcomes = refused.iter().map(|span| field(span, "distlock.outcome").unwrap());
    assert_eq!(outcomes.collect::<Vec<_>>(), ["timeout", "busy"]);
    assert_eq!(field(&refused[0], "error.type").as_deref(), Some("timeout"));
    assert!(matches!(refused[0].status, Status::Error { .. }), "{refused:?}");
    // A single try asks a question, and "no" is an answer.
    assert_eq!((field(&refused[1], "error.type"), &refused[1].status), (None, &Status::Unset));
    drop(guard);
    assert_eq!(only("distlock.hold", "distlock.lock", "holder").status, Status::Unset);
}

#[tokio::test(start_paused = true)]
async fn span_of_a_lost_lock_is_an_error() {
    if testkit::ran_in_own_process() {
        return;
    }
    let request = client().lock(lock_key!("lost")).max_hold(Duration::from_secs(10));

    request.run(|_| sleep(Duration::from_mins(1))).await.unwrap_err();

    let hold = only("distlock.hold", "distlock.key", "lost");
    assert_eq!(field(&hold, "error.type").as_deref(), Some("hold_limit"));
    assert!(matches!(hold.status, Status::Error { .. }), "{hold:?}");
}

#[tokio::test]
async fn acquire_and_release_are_logged_with_key_and_owner() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let calls = async {
        let request = || locks.lock(lock_key!("logged"));
        let by_hand = request().acquire().await.unwrap();
        let first = by_hand.owner().to_owned();
        by_hand.release().await.unwrap();
        let dropped = request().acquire().await.unwrap();
        [first, dropped.owner().to_owned()]
    };
    let owners = calls.instrument(info_span!("logs")).await;

    let events = SPANS.all().into_iter().find(|span| span.name == "logs").unwrap().events.events;
    let names: Vec<_> = events.iter().map(|event| &*event.name).collect();
    assert_eq!(names, ["lock acquired", "lock released"].repeat(2));
    for (event, owner) in events.iter().zip(owners.iter().flat_map(|owner| [owner; 2])) {
        for (name, value) in
            [("level", "DEBUG"), ("distlock.key", "logged"), ("distlock.owner", owner)]
        {
            let mut fields = event.attributes.iter();
            assert!(
                fields.any(|it| it.key.as_str() == name && it.value.as_str() == value),
                "{event:?}"
            );
        }
    }
}

/// A span is exported only when it has ended.
#[tokio::test(start_paused = true)]
async fn hold_that_does_not_end_is_found_by_its_owner() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let request = || locks.lock(lock_key!("stuck"));
    for _ in 0..10 {
        request().run(|_| sleep(Duration::from_secs(1))).await.unwrap();
    }

    let guard = request().acquire().await.unwrap();
    let owner = guard.owner().to_owned();
    only("distlock.acquire", "distlock.owner", &owner);
    sleep(Duration::from_secs(9)).await;
    assert_eq!(found("distlock.overlong", "distlock.owner", &owner).len(), 0);
    sleep(Duration::from_hours(1)).await;

    assert_eq!(found("distlock.hold", "distlock.owner", &owner).len(), 0);
    let sign = only("distlock.overlong", "distlock.owner", &owner);
    assert_eq!(field(&sign, "distlock.key").unwrap(), "stuck");

    // A thousand renewals later nothing has piled up in the open span.
    guard.release().await.unwrap();
    let hold = only("distlock.hold", "distlock.owner", &owner);
    assert_eq!(hold.events.len(), 0, "{hold:?}");
}

#[distributed_lock(key = "around", client = locks)]
#[tracing::instrument(skip_all)]
async fn around_the_lock(locks: &LockClient) -> Result<(), LockError> {
    Ok(())
}

#[tracing::instrument(skip_all)]
#[distributed_lock(key = "inside", client = locks)]
async fn inside_the_lock(locks: &LockClient) -> Result<(), LockError> {
    Ok(())
}

/// Checks the effect of attribute order that the manual describes.
#[tokio::test]
async fn instrument_below_the_attribute_has_the_wait_and_above_it_has_the_work() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client();
    let calls = async {
        around_the_lock(&locks).await.unwrap();
        inside_the_lock(&locks).await.unwrap();
    };
    calls.instrument(info_span!("caller")).await;

    for name in ["distlock.acquire", "distlock.hold"] {
        let around = only(name, "distlock.key", "around");
        assert_eq!(around.parent_span_id, id("around_the_lock"));
        let inside = only(name, "distlock.key", "inside");
        assert_eq!(inside.parent_span_id, id("caller"));
    }
    let work = SPANS.all().into_iter().find(|span| span.name == "inside_the_lock").unwrap();
    assert_eq!(work.parent_span_id, id("caller"));
    assert!(work.start_time >= only("distlock.acquire", "distlock.key", "inside").end_time);
}

#[test]
fn spans_of_a_call_that_blocks_are_inside_of_its_caller() {
    if testkit::ran_in_own_process() {
        return;
    }
    let locks = client().blocking();

    info_span!("blocked").in_scope(|| {
        locks.lock(LockKey::literal("blocking")).run(|_| ()).unwrap();
    });

    for name in ["distlock.acquire", "distlock.hold"] {
        assert_eq!(only(name, "distlock.key", "blocking").parent_span_id, id("blocked"));
    }
}

/// Installs a subscriber that logs `DEBUG` spans, but exports only those from `INFO` up.
fn export_from_info() -> EndedSpans {
    let spans = EndedSpans::default();
    let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
    let traces = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
    let log = tracing_subscriber::fmt::layer().with_writer(io::sink);
    let both = tracing_subscriber::registry().with(traces.with_filter(LevelFilter::INFO)).with(log);
    tracing::subscriber::set_global_default(both).unwrap();
    spans
}

fn named(spans: &EndedSpans, name: &str) -> SpanData {
    spans.all().into_iter().rfind(|span| span.name == name).expect("a span")
}

#[tokio::test]
async fn hold_stays_in_its_trace_if_the_callers_span_is_not_exported() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (spans, locks) = (export_from_info(), LockClient::in_memory());
    let call = locks.lock(lock_key!("filtered")).run(|_| async {});

    let request = async { call.instrument(debug_span!("helper")).await };
    request.instrument(info_span!("request")).await.unwrap();

    let request = named(&spans, "request").span_context;
    for span in ["distlock.acquire", "distlock.hold"].map(|name| named(&spans, name)) {
        assert_eq!(span.span_context.trace_id(), request.trace_id(), "{}", span.name);
        assert_eq!(span.parent_span_id, request.span_id(), "{}", span.name);
    }
}

#[tokio::test]
async fn hold_does_not_join_the_trace_of_another_request_that_polls_its_call() {
    if testkit::ran_in_own_process() {
        return;
    }
    let (spans, locks) = (export_from_info(), LockClient::in_memory());
    let hold_of = async |caller: tracing::Span| {
        let holder = locks.lock(lock_key!("shared")).acquire().await.unwrap();
        let mut call = pin!(locks.lock(lock_key!("shared")).run(|_| async {}));
        assert!(caller.in_scope(|| call.as_mut().now_or_never()).is_none());
        drop(holder);
        call.instrument(info_span!("other")).await.unwrap();
        let hold = named(&spans, "distlock.hold");
        assert_ne!(hold.span_context.trace_id(), named(&spans, "other").span_context.trace_id());
        hold
    };

    hold_of(tracing::Span::none()).await;
    hold_of(debug_span!("helper")).await;
    let hold = hold_of(info_span!("request")).await;

    assert_eq!(hold.parent_span_id, named(&spans, "request").span_context.span_id());
}
