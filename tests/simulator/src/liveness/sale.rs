//! Plays steady calls and one burst against Redis servers, each behind a [`Link`] of its own.

use std::rc::Rc;
use std::time::Duration;

use distlock::{LockClient, LockError, LockKey};
use tokio::task::JoinSet;

use super::link::Link;
use super::network::Clock;
use super::servers::{Links, connect, on_links};

/// Twelve seconds of calls, by `LockClient`s that have default settings and hold three locks each.
#[derive(Clone, Copy, Debug)]
pub struct Sale {
    /// How many servers there are. More than one form a quorum.
    pub nodes: usize,
    /// The kilobits per second of each server's link.
    pub kilobits: u64,
    /// How many `LockClient`s there are.
    pub clients: u64,
    /// How many calls they make in each second, together.
    pub rate: u64,
    /// How many more calls they make within 100 ms, from [`Sale::EVENT_MS`] on.
    pub burst: u64,
    /// What the calls ask for.
    pub calls: Calls,
    /// The lease of each call.
    pub lease: Duration,
    /// What else happens.
    pub trouble: Trouble,
}

/// What the calls of a [`Sale`] ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calls {
    /// Each call has its own key, and waits for up to 3 seconds.
    Waiting,
    /// Like `Waiting`, but two `LockClient`s ask for every fifth key at the same moment.
    Competing,
    /// Each call is a try-lock on its own key.
    TryLocks,
    /// Like `TryLocks`, for read locks.
    ReadTryLocks,
}

/// What happens to the servers during a [`Sale`]. A late server falls behind gradually, so it is never
/// silent.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// Nothing happens.
    None,
    /// The first node replies 2 seconds late. Requests reach the nodes in a random order.
    LateNode,
    /// The first node replies this many milliseconds late, and the second is dead.
    LateAndDeadNodes(u64),
    /// The first two nodes fall silent for good at [`Sale::EVENT_MS`].
    SilentNodes,
    /// Replies take 600 ms, and the first server's scripts are flushed at [`Sale::EVENT_MS`].
    FlushFarAway,
}

/// The outcome of a [`Sale`].
#[derive(Debug)]
pub struct SaleReport {
    /// How many of the locks were lost that the `LockClient`s held from the start.
    pub lost: usize,
    /// All calls.
    pub calls: Vec<Call>,
}

/// One call of a [`Sale`].
#[derive(Debug)]
pub struct Call {
    /// When it began, in milliseconds since the first call.
    pub began_ms: u64,
    /// How long it took, in milliseconds.
    pub took_ms: u64,
    /// If its locked function ran, how many servers had its key at that moment.
    pub outcome: Result<usize, LockError>,
}

impl Sale {
    /// When the burst and any sudden trouble begin, in milliseconds since the first call.
    pub const EVENT_MS: u64 = 1_000;

    /// Plays the sale in paused time.
    #[must_use]
    pub fn play(self) -> SaleReport {
        on_links(self.nodes, async |links, clock| self.play_on(links, clock).await)
    }

    async fn play_on(self, links: &Links, clock: Clock) -> SaleReport {
        let (mut clients, mut guards) = (Vec::new(), Vec::new());
        for number in 0..self.clients {
            let client = connect(links).await;
            for holder in 0..3 {
                let request = client.lock(LockKey::literal(format!("held:{number}:{holder}")));
                guards.push(request.acquire().await.expect("it is free"));
            }
            clients.push(client);
        }
        let start_ms = clock.now_ms() + 1_000;
        clock.until(start_ms).await;
        links.iter().for_each(|link| link.kilobits.set(self.kilobits));

        let (mut calls, mut keys) = (JoinSet::new(), 0);
        for began_ms in (0..LENGTH_MS).step_by(5) {
            clock.until(start_ms + began_ms).await;
            self.trouble.advance(links, began_ms);
            let of_burst = self.burst * began_ms.saturating_sub(Self::EVENT_MS).min(100) / 100;
            while keys < self.rate * began_ms / 1_000 + of_burst {
                keys += 1;
                let callers = if self.calls == Calls::Competing && keys % 5 == 0 { 2 } else { 1 };
                for caller in 0..callers {
                    let client = clients[((keys + caller) % self.clients) as usize].clone();
                    let call = self.call(client, format!("order:{keys}"), Rc::clone(links));
                    calls.spawn_local(async move {
                        let outcome = call.await;
                        Call { began_ms, took_ms: clock.now_ms() - start_ms - began_ms, outcome }
                    });
                }
            }
        }
        let lost = guards.iter().filter(|guard| guard.is_lost()).count();
        SaleReport { lost, calls: calls.join_all().await }
    }

    async fn call(self, client: LockClient, key: String, links: Links) -> Result<usize, LockError> {
        let request = client.lock(LockKey::literal(key.clone())).lease(self.lease);
        let request = match self.calls {
            Calls::Waiting | Calls::Competing => request.wait(Duration::from_secs(3)),
            Calls::TryLocks => request.wait(Duration::ZERO),
            Calls::ReadTryLocks => request.wait(Duration::ZERO).shared(),
        };
        request.run(async |_| links.iter().filter(|link| link.has_key(&key)).count()).await
    }
}

impl Trouble {
    fn advance(self, links: &[Rc<Link>], now_ms: u64) {
        // A connection then delivers replies at half the rate of its requests.
        let fall_behind = |lag_ms: u64| links[0].lag_ms.set(lag_ms.min(now_ms));
        match self {
            Self::LateNode => {
                fall_behind(2_000);
                links.iter().for_each(|link| link.jitter_ms.set(1));
            }
            Self::LateAndDeadNodes(lag_ms) => {
                fall_behind(lag_ms);
                links[1].kill();
            }
            Self::SilentNodes if now_ms == Sale::EVENT_MS => {
                links[..2].iter().for_each(|link| link.stall(10 * LENGTH_MS));
            }
            Self::FlushFarAway if now_ms == Sale::EVENT_MS => links[0].flush_scripts(),
            Self::FlushFarAway => fall_behind(600),
            Self::None | Self::SilentNodes => {}
        }
    }
}

/// Longer than the default lease after the event, so that a lock which is not renewed is lost.
const LENGTH_MS: u64 = 12_000;
