//! One client in a process of its own, which does what the test tells it. Compiled twice: with the
//! library as it is, and with the released one.

use std::time::Duration;

use distlock::{LockClient, LockKey, LockRequest, Release};
use testkit::{Orders, Reporter};
use tokio::sync::oneshot;

#[derive(Clone)]
struct Player {
    client: LockClient,
    key: String,
    is_fenced: bool,
    reporter: Reporter,
}

/// Carries out the test's words, one after the other, until the test ends the process.
pub(crate) fn play(orders: &Orders) {
    let runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = { runtime }.worker_threads(2).enable_all().build().expect("a runtime");
    let builder = LockClient::builder().url(orders.text("url")).instance(orders.text("instance"));
    let builder = builder.connect_timeout(LONG).response_timeout(LONG);
    let client = runtime.block_on(builder.lease(LONG).wait(LONG).connect()).expect("the server");
    let player = Player {
        client,
        key: orders.text("key"),
        is_fenced: orders.number("fenced") == 1,
        reporter: Reporter::connect(orders.text("witness").parse().expect("an address")),
    };
    let mut holding = None;
    loop {
        match orders.next_word().as_str() {
            "try" => runtime.block_on(player.try_once()),
            word @ ("hold" | "hold to die") => {
                let lease = if word == "hold" { LONG } else { LEASE };
                let (end, ended) = oneshot::channel();
                holding = Some(end);
                runtime.spawn(player.clone().hold(lease, ended));
            }
            // Its body ends when the sender is dropped.
            "release" => drop(holding.take()),
            "compete" => (0..TASKS).for_each(|task| {
                runtime.spawn(player.clone().compete(task));
            }),
            word => panic!("no word for a player: {word}"),
        }
    }
}

impl Player {
    fn request(&self) -> LockRequest {
        let request = self.client.lock(LockKey::literal(self.key.clone()));
        if self.is_fenced { request.fencing() } else { request }
    }

    /// Says who holds the lock, or that it was free.
    async fn try_once(&self) {
        let guard = self.request().try_acquire().await.expect("the server answers");
        let word = match guard {
            Some(guard) => {
                guard.release().await.expect("the server answers");
                "free".to_owned()
            }
            None => {
                let holder = self.client.holder(LockKey::literal(self.key.clone())).await;
                let (owner, _) = holder.expect("the server answers").expect("it was held");
                owner.split('/').next().unwrap_or_default().to_owned()
            }
        };
        self.say(&word);
    }

    /// Holds the lock until `ended`, with a body that reports.
    async fn hold(self, lease: Duration, mut ended: oneshot::Receiver<()>) {
        let outcome = self.request().lease(lease).run(|held| {
            self.reporter.body(held, async |body| {
                while ended.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                    tokio::time::sleep(TICK).await;
                    body.tick();
                }
            })
        });
        self.say(&outcome.await.map_or_else(|error| error.to_string(), |()| "released".to_owned()));
    }

    /// Takes the lock again and again, for a short time each.
    async fn compete(self, task: u32) {
        let release = if task == 0 { Release::Background } else { Release::Await };
        for _ in 0..ROUNDS {
            let request = self.request().release(release);
            let outcome = request.run(|held| {
                self.reporter.body(held, async |body| {
                    tokio::time::sleep(TICK).await;
                    body.tick();
                })
            });
            if let Err(error) = outcome.await {
                self.say(&error.to_string());
            }
        }
        self.say("finished");
    }

    fn say(&self, word: &str) {
        self.reporter.say(&format!("{}: {word}", std::process::id()));
    }
}

/// How many tasks of a player compete, and how often each takes the lock.
pub(crate) const TASKS: u32 = 3;
pub(crate) const ROUNDS: u32 = 15;

/// How long the lock of a dead holder stands.
pub(crate) const LEASE: Duration = Duration::from_secs(3);
/// No player waits that long, and no stall lasts that long. With a short lease, a waiter that nobody
/// woke would look by itself when that lease ends.
const LONG: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(3);
