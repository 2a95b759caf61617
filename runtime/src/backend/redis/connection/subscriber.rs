//! The subscriber: a second socket, which receives the messages for one of the driver's connections.
//!
//! Replies are matched to requests by their order. If a server tears a message, or does not mark it
//! as a push, each later request on that socket gets its neighbour's reply, and the answer for a
//! free lock grants a held one. So a socket that is subscribed never carries a lock request.
//!
//! `subscription.rs` decides when a subscriber opens and ends.

use std::convert::Infallible;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use redis::{ConnectionInfo, PushInfo, PushKind, RedisResult};
use tokio::sync::watch;

use super::opening::dial::{Dialed, Dialer, ask};
use super::opening::greeting::Greeting;
use super::state::EventHandler;
use crate::backend::redis::command::error;
use crate::util::timeout::within;

/// The socket ends when this is dropped.
pub(super) struct Subscriber {
    dialed: Dialed,
    /// Whether a message has arrived as a push. The sender is dropped when the socket ends.
    has_heard: watch::Receiver<bool>,
}

impl Subscriber {
    /// Connects and authenticates. Messages will go to `handler`.
    pub(super) async fn dial(
        dialer: &Dialer,
        info: &ConnectionInfo,
        handler: Arc<dyn EventHandler>,
    ) -> RedisResult<Self> {
        let (heard, has_heard) = watch::channel(false);
        let on_push = move |push: PushInfo| {
            if matches!(push.kind, PushKind::Message | PushKind::PMessage) {
                heard.send_if_modified(|has_heard| !mem::replace(has_heard, true));
                handler.message(&push.data);
            }
            Ok::<_, Infallible>(())
        };
        Ok(Self { dialed: dialer.dial_resp3(info, Arc::new(on_push)).await?, has_heard })
    }

    /// Whether the server says that it is a replica. Proxies refuse that question in many ways.
    pub(super) async fn is_on_replica(&self) -> bool {
        let hello = ask(&mut self.dialed.redis.clone(), redis::cmd("HELLO").arg(3)).await;
        hello.is_ok_and(|hello| Greeting::read(&hello).is_replica)
    }

    /// Subscribes in one round trip. If the first channel ends in `*`, it is a pattern.
    pub(super) async fn subscribe(&self, channels: &[String]) -> RedisResult<()> {
        let mut redis = self.dialed.redis.clone();
        match channels {
            [pattern] if pattern.ends_with('*') => redis.psubscribe(pattern).await,
            [pattern, names @ ..] if pattern.ends_with('*') => {
                match join(redis.clone().psubscribe(pattern), redis.subscribe(names)).await {
                    (Ok(()), Err(error)) if !error::is_unsupported(&error) => Err(error),
                    // Waiters need only the pattern.
                    (by_pattern, _) => by_pattern,
                }
            }
            names => redis.subscribe(names).await,
        }
    }

    /// Makes a round trip, by subscribing to the first of its `channels` again. Unlike `PING`, that
    /// needs no further permission.
    pub(super) async fn round_trip(&self, channels: &[String]) -> RedisResult<()> {
        self.subscribe(&channels[..1]).await
    }

    /// Whether a message arrives as a push, after one was published to the first of its `channels`.
    pub(super) async fn hears(&self, channels: &[String]) -> RedisResult<bool> {
        let mut has_heard = self.has_heard.clone();
        let hearing = pin!(async { has_heard.wait_for(|it| *it).await.is_ok() });
        if within(LATE_PUSH, hearing).await != Some(true) {
            // This socket may be slower than the publisher's. The message comes before this reply.
            self.round_trip(channels).await?;
        }
        Ok(*self.has_heard.borrow())
    }

    /// Waits until the server or the network has ended the socket.
    pub(super) async fn ended(&self) {
        let mut has_heard = self.has_heard.clone();
        while has_heard.changed().await.is_ok() {}
    }
}

/// How long after its reply to the publisher a server may send a message, from another thread.
const LATE_PUSH: Duration = Duration::from_millis(100);
