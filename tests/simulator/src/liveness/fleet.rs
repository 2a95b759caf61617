//! Checks that `LockClient`s which reconnect together over one link keep their locks.
//!
//! Their ordinary requests use little of the link. If connecting cost so much that they all timed out
//! and started over, they would keep each other out for good.

use std::rc::Rc;

use distlock::__simulator::set_world;
use distlock::{LockClient, LockKey};
use futures_util::future::join_all;

use super::link::Link;
use super::network::{Clock, Surroundings, in_paused_time};

/// `LockClient`s with default settings, each of which holds three locks.
#[derive(Clone, Copy, Debug)]
pub struct Fleet {
    /// How many `LockClient`s there are.
    pub clients: usize,
    /// The megabits per second of the link that they share.
    pub megabits: u64,
}

/// What makes a [`Fleet`] reconnect.
#[derive(Clone, Copy, Debug)]
pub enum Interruption {
    /// All connections end, and the server has the locks, but not the scripts.
    Failover,
    /// All connections end.
    ProxyRestart,
    /// The server answers nothing for twice the `response_timeout`.
    Stall,
}

impl Fleet {
    /// Plays the `interruption` while each client makes a call every second.
    ///
    /// # Errors
    ///
    /// Says how many locks were lost, and how many calls failed without a cause.
    pub fn check(self, interruption: Interruption) -> Result<(), String> {
        let (lost, failures) = in_paused_time(async |clock| {
            let link = Link::start("simulated:6379", 1_000 * self.megabits, clock);
            set_world(Some(Rc::new(Surroundings::of_redis(vec![Rc::clone(&link)], clock))));
            self.play(interruption, &link, clock).await
        });
        set_world(None);
        if lost + failures.len() == 0 {
            return Ok(());
        }
        let (failed, first) = (failures.len(), failures.first().map_or("", String::as_str));
        Err(format!(
            "{self:?}, {interruption:?}: {lost} locks were lost, and {failed} calls failed\n{first}"
        ))
    }

    /// Returns the number of lost locks, and the calls that have failed without a cause.
    async fn play(
        self,
        interruption: Interruption,
        link: &Link,
        clock: Clock,
    ) -> (usize, Vec<String>) {
        let (mut clients, mut guards) = (Vec::new(), Vec::new());
        for number in 0..self.clients {
            let builder = LockClient::builder().url("redis://simulated/");
            let client = builder.connect().await.expect("the server is up");
            for holder in 0..3 {
                let request = client.lock(LockKey::literal(format!("held:{number}:{holder}")));
                guards.push(request.acquire().await.expect("it is free"));
            }
            clients.push(client);
        }
        let start_ms = clock.now_ms();
        let (interrupted_at_ms, end_ms) = (start_ms + LEASE_MS / 2, start_ms + 2 * LEASE_MS);

        let interrupt = async {
            clock.until(interrupted_at_ms).await;
            match interruption {
                Interruption::Failover => {
                    link.flush_scripts();
                    link.end_connections();
                }
                Interruption::ProxyRestart => link.end_connections(),
                Interruption::Stall => link.stall(2_000),
            }
        };
        let calls = clients.iter().enumerate().flat_map(|(number, client)| {
            (start_ms + number as u64..end_ms).step_by(1_000).map(move |at_ms| async move {
                clock.until(at_ms).await;
                let request = client.lock(LockKey::literal(format!("call:{number}:{at_ms}")));
                let error = request.run(async |_| ()).await.err()?;
                // After a failover, the link is full of the scripts that all clients load.
                let is_excused = matches!(interruption, Interruption::Failover)
                    && (interrupted_at_ms..interrupted_at_ms + WAIT_MS).contains(&at_ms);
                (!is_excused).then(|| format!("the call at {at_ms} ms: {error}"))
            })
        });
        let ((), failures) = tokio::join!(biased; interrupt, join_all(calls));

        let lost = guards.iter().filter(|guard| guard.check().is_err()).count();
        (lost, failures.into_iter().flatten().collect())
    }
}

/// The default lease.
const LEASE_MS: u64 = 10_000;

/// The default `wait`.
const WAIT_MS: u64 = 3_000;
