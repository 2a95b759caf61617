//! No body runs without its lock, unless its site says so: every way to run a body, under every answer of
//! the store that could be taken for a grant.
//!
//! The ways are in [`WAYS`], the answers in [`ANSWERS`]. Each body asks the server
//! itself, past the proxy that falsifies the answers, whether its client has the lock.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use distlock::layer::LockLayer;
use distlock::{HeldLock, LockClient, LockError, LockKey, distributed_lock};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use testkit::{Proxy, RedisServer, acquire_command};
use tokio::task::spawn_blocking;
use tower::ServiceExt;

/// One server, a client of it behind a proxy, and what its bodies found.
#[derive(Clone)]
struct Site {
    server: Arc<RedisServer>,
    proxy: Arc<Proxy>,
    locks: LockClient,
    /// Bodies that ran.
    ran: Arc<AtomicUsize>,
    /// Bodies that ran while the store did not name their client as the holder.
    without_lock: Arc<AtomicUsize>,
}

impl Site {
    /// A site whose client gives the server `timeout` for a reply, and twice that to connect.
    fn new(wait: Duration, timeout: Duration) -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.address());
        let locks = LockClient::builder()
            .url(proxy.url())
            .instance(INSTANCE)
            .wait(wait)
            .connect_timeout(2 * timeout)
            .response_timeout(timeout)
            .build()
            .unwrap();
        Self {
            server: Arc::new(server),
            proxy: Arc::new(proxy),
            locks,
            ran: Arc::default(),
            without_lock: Arc::default(),
        }
    }

    /// The body of every way: checks in the server that this client holds `key`. Works on any
    /// thread.
    fn body(&self, key: &str) {
        self.ran.fetch_add(1, Ordering::SeqCst);
        let holder = self.server.runs().then(|| {
            let client = redis::Client::open(self.server.url()).unwrap();
            let mut connection = client.get_connection().unwrap();
            // A value that is not a string has no holder.
            redis::Commands::get::<_, Option<String>>(&mut connection, key).unwrap_or_default()
        });
        let is_ours = |holder: String| holder.starts_with(&format!("{INSTANCE}/"));
        if !holder.flatten().is_some_and(is_ours) {
            self.without_lock.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Has `owner` hold the lock of every way.
    fn hold_all(&self, owner: &str) {
        self.ask_for_each(|name| vec!["SET", name, owner, "PX", "600000"]);
    }

    /// Sends the server a command for the key of every way, past the proxy.
    fn ask_for_each<'a>(&self, words: impl Fn(&'static str) -> Vec<&'a str>) {
        let client = redis::Client::open(self.server.url()).unwrap();
        let mut connection = client.get_connection().unwrap();
        let names = WAYS.iter().map(|(name, _)| *name);
        for name in names.chain(["open-attribute", "open-layer"]) {
            let words = words(name);
            redis::cmd(words[0]).arg(&words[1..]).exec(&mut connection).unwrap();
        }
    }

    /// Bodies that ran, and those of them that ran without their lock.
    fn counts(&self) -> (usize, usize) {
        (self.ran.load(Ordering::SeqCst), self.without_lock.load(Ordering::SeqCst))
    }
}

// The ways to run a body. Each says whether the call reports success.

type Outcome = Pin<Box<dyn Future<Output = bool> + Send>>;
type RunBody = fn(Site) -> Outcome;

/// Every way has a key of its own, which is its name.
const WAYS: &[(&str, RunBody)] = &[
    ("attribute", |site| Box::pin(async move { attribute(&site).await.is_ok() })),
    ("attribute-sync", |site| {
        Box::pin(
            async move { spawn_blocking(move || attribute_sync(&site).is_ok()).await.unwrap() },
        )
    }),
    ("attribute-keys", |site| Box::pin(async move { attribute_keys(&site).await.is_ok() })),
    ("run", |site| {
        Box::pin(async move {
            site.locks.lock(key("run")).run(async |_| site.body("run")).await.is_ok()
        })
    }),
    ("guard", |site| {
        Box::pin(async move {
            let guard = site.locks.lock(key("guard")).acquire().await;
            guard.is_ok_and(|_guard| {
                site.body("guard");
                true
            })
        })
    }),
    ("try", |site| {
        Box::pin(async move {
            let guard = site.locks.lock(key("try")).try_acquire().await;
            guard.is_ok_and(|guard| {
                guard.is_some_and(|_guard| {
                    site.body("try");
                    true
                })
            })
        })
    }),
    ("scope", |site| {
        Box::pin(async move {
            let Ok(guard) = site.locks.lock(key("scope")).acquire().await else { return false };
            guard.scope(async { site.body("scope") }).await.is_ok()
        })
    }),
    ("keys", |site| {
        Box::pin(async move {
            let request = site.locks.lock_all([key("keys"), key("keys-other")]);
            request.run(async |_| site.body("keys")).await.is_ok()
        })
    }),
    ("blocking", |site| {
        Box::pin(async move {
            let call = move || {
                site.locks.blocking().lock(key("blocking")).run(|_| site.body("blocking")).is_ok()
            };
            spawn_blocking(call).await.unwrap()
        })
    }),
    ("nested", |site| {
        Box::pin(async move {
            // The outer lock is in memory, so only the inner lock gets the fake replies.
            let outer = LockClient::in_memory();
            let nested = async |_| {
                site.locks.lock(key("nested")).run(async |_| site.body("nested")).await.is_ok()
            };
            outer.lock(key("outer")).run(nested).await.unwrap()
        })
    }),
    ("layer", |site| {
        Box::pin(async move {
            let layer = LockLayer::new(&site.locks, "layer");
            ask(site, "layer", layer).await == StatusCode::OK
        })
    }),
];

#[distributed_lock(key = "attribute", client = site.locks)]
async fn attribute(site: &Site) -> Result<(), LockError> {
    site.body("attribute");
    Ok(())
}

#[distributed_lock(key = "attribute-sync", client = site.locks)]
fn attribute_sync(site: &Site) -> Result<(), LockError> {
    site.body("attribute-sync");
    Ok(())
}

#[distributed_lock(keys = ["attribute-keys", "attribute-keys-other"], client = site.locks)]
async fn attribute_keys(site: &Site) -> Result<(), LockError> {
    site.body("attribute-keys");
    Ok(())
}

async fn ask(site: Site, key: &'static str, layer: LockLayer) -> StatusCode {
    let handler = post(async move || site.body(key)).route_layer(layer);
    let app = Router::new().route("/", handler);
    let Ok(answer) = app.oneshot(Request::post("/").body(Body::empty()).unwrap()).await;
    answer.status()
}

// Sites that say that their body may run without the lock.

#[distributed_lock(
    key = "open-attribute",
    client = site.locks,
    on_unavailable = "run_unlocked",
    guard = held
)]
async fn open_attribute(site: &Site) -> Result<Option<HeldLock>, LockError> {
    site.body("open-attribute");
    Ok(held)
}

/// How the store replies, or fails to.
#[derive(Clone, Copy, Debug)]
enum Answer {
    /// This owner holds every lock.
    HeldBy(&'static str),
    /// Every key holds a list.
    OtherType,
    /// The server refuses connections.
    Refused,
    /// Connections stay open, but no reply arrives.
    Silence,
    /// Another program holds every lock, and this text replaces the reply to a first try.
    ToTheTry(&'static str),
    /// This text replaces every reply that could grant a lock.
    ToEverything(&'static str),
}

const ANSWERS: &[Answer] = &[
    Answer::HeldBy("another program"),
    // As if it were an earlier hold of this very client.
    Answer::HeldBy("till:1/former"),
    Answer::OtherType,
    Answer::Refused,
    Answer::Silence,
    Answer::ToTheTry("+OK"),
    Answer::ToTheTry("+QUEUED"),
    Answer::ToTheTry(":1"),
    Answer::ToTheTry("#t"),
    Answer::ToTheTry("*0"),
    Answer::ToTheTry("$2\r\nOK"),
    Answer::ToTheTry("$0\r\n"),
    Answer::ToEverything("+OK"),
    Answer::ToEverything("#t"),
    Answer::ToEverything("*0"),
    Answer::ToEverything("$1\r\n1"),
    Answer::ToEverything("-ERR unknown command"),
    Answer::ToEverything("-READONLY You can't write against a read only replica."),
    Answer::ToEverything("-LOADING Redis is loading the dataset in memory"),
    Answer::ToEverything("-OOM command not allowed when used memory > 'maxmemory'."),
    Answer::ToEverything("-NOPERM this user has no permissions to run the command"),
    Answer::ToEverything("-NOREPLICAS Not enough good replicas to write."),
];

impl Answer {
    /// A site that gets this answer.
    fn site(self, wait: Duration, timeout: Duration) -> Site {
        let site = Site::new(wait, timeout);
        match self {
            Self::HeldBy(owner) => site.hold_all(owner),
            Self::OtherType => site.ask_for_each(|name| vec!["RPUSH", name, "no lock"]),
            Self::Refused => site.server.kill(),
            Self::Silence => site.proxy.blackhole(),
            Self::ToTheTry(reply) => {
                site.hold_all("another program");
                site.proxy.answer_all(acquire_command(), reply);
            }
            Self::ToEverything(reply) => {
                for command in ["SET", "EVALSHA", "EVAL"] {
                    site.proxy.answer_all(command, reply);
                }
            }
        }
        site
    }
}

fn key(name: &'static str) -> LockKey {
    LockKey::literal(name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_call_runs_while_the_lock_is_free() {
    let site = Site::new(LONG, LONG);
    for (name, run_body) in WAYS {
        let before = site.counts().0;
        assert!(run_body(site.clone()).await, "{name}");
        assert_eq!(site.counts(), (before + 1, 0), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_locked_function_runs_on_a_reply_that_is_not_a_grant() {
    for answer in ANSWERS {
        expect_that_nothing_runs(&answer.site(ANSWERED, HASTY), *answer).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_locked_function_runs_if_the_self_test_gets_the_same_wrong_reply() {
    for answer in ANSWERS {
        if let Answer::ToTheTry(_) | Answer::ToEverything(_) = answer {
            let site = answer.site(ANSWERED, HASTY);
            site.proxy.include_self_test();
            expect_that_nothing_runs(&site, *answer).await;
        }
    }
}

async fn expect_that_nothing_runs(site: &Site, answer: Answer) {
    let calls = WAYS.iter().map(async |(name, run_body)| (name, run_body(site.clone()).await));
    for (name, succeeded) in join_all(calls).await {
        assert!(!succeeded, "{name} reports success: {answer:?}");
    }
    assert_eq!(site.counts().0, 0, "bodies that ran: {answer:?}");
}

/// The lock is granted, and its answer is late or lost. The call asks again, and its body runs once it has
/// the lock for certain.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unanswered_acquire_starts_no_locked_function_without_its_lock() {
    type Fault = fn(&Proxy);
    let faults: [(&str, Fault); 4] = [
        ("late", |proxy| proxy.delay_next_reply(acquire_command(), ANSWERED)),
        ("lost", |proxy| proxy.drop_next_reply(acquire_command())),
        ("cut", |proxy| proxy.cut_at_next_reply(acquire_command())),
        ("never sent", |proxy| proxy.cut_at_next_request(acquire_command())),
    ];
    join_all(faults.map(async |(fault, make)| {
        for (name, run_body) in WAYS.iter().filter(|(name, _)| *name != "try") {
            let site = Site::new(LONG, HASTY);
            make(&site.proxy);
            assert!(run_body(site.clone()).await, "{name}, {fault}");
            assert_eq!(site.counts(), (1, 0), "(bodies, without their lock): {name}, {fault}");
        }
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_unlocked_applies_to_a_failed_store_but_not_to_a_held_lock() {
    for (answer, fails) in [
        (Answer::HeldBy("another program"), false),
        (Answer::OtherType, false),
        (Answer::Refused, true),
        (Answer::Silence, true),
    ] {
        // A store that works must not pass for a failed one because it is slow.
        let (wait, timeout) = if fails { (4 * ANSWERED, HASTY) } else { (2 * ANSWERED, LONG) };
        let site = answer.site(wait, timeout);

        let held = open_attribute(&site).await;

        assert_eq!(held.is_ok(), fails, "attribute, {answer:?}: {held:?}");
        assert!(
            held.is_err() || held.unwrap().is_none(),
            "it knows that it has no lock: {answer:?}"
        );
        assert_eq!(site.counts().0, usize::from(fails), "attribute, {answer:?}");

        let layer = LockLayer::new(&site.locks, "open-layer");
        let status = ask(site.clone(), "open-layer", layer.run_unlocked_if_unavailable()).await;

        assert_eq!(status == StatusCode::OK, fails, "layer, {answer:?}: {status}");
        assert_eq!(site.counts().0, 2 * usize::from(fails), "layer, {answer:?}");
    }
}

const INSTANCE: &str = "till:1";
/// A wait within which a server answers, however busy the machine is.
const ANSWERED: Duration = Duration::from_secs(1);
/// A timeout for replies that may never come.
const HASTY: Duration = Duration::from_millis(500);
/// A wait or timeout that outlasts any test.
const LONG: Duration = Duration::from_mins(1);
