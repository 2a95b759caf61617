//! `Channel` on one connection to PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use super::call::{Answer, Call, duration, millis, number, owner, text};
use super::connection::Connection;
use super::renewals::{self, lease_millis, renewed};
use crate::backend::{
    Acquired, AdminChannel, BoxFuture, Channel, Contended, Drawn, Holder, Lock, Released, Renewal,
    Renewed, StoreError, StoreErrorKind, StoreResult,
};
use crate::util::timeout::READING_TIME;

#[derive(Debug)]
pub(super) struct PostgresChannel {
    pub(super) connection: Arc<Connection>,
    /// Whether the channel came from `open_listening`, which `contend` requires.
    is_for_contenders: bool,
}

impl PostgresChannel {
    pub(super) fn new(connection: Connection, is_for_contenders: bool) -> Self {
        Self { connection: Arc::new(connection), is_for_contenders }
    }

    fn claim(&self) -> i64 {
        millis(self.connection.config().claim)
    }

    /// Joins the holders of a group lock. If that is not possible, queues for `keep`, if given.
    fn enter(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Option<Duration>,
    ) -> BoxFuture<StoreResult<Contended>> {
        let call = Call::of("enter", lock).number(millis(lease)).number(keep.map_or(0, millis));
        let call = call.owner(self.connection.listens_to()).number(self.claim());
        self.connection.request(call, contended)
    }
}

impl Channel for PostgresChannel {
    fn is_open(&self) -> bool {
        self.connection.is_open()
    }

    fn answers_within(&self) -> Duration {
        self.connection.config().response_timeout + READING_TIME
    }

    fn retire(&self, _key: &str) {
        if self.connection.owes_an_answer() {
            self.connection.close();
        }
    }

    fn delivers_events(&self) -> bool {
        !self.connection.listens_to().is_empty()
    }

    fn acquire(&self, lock: &Lock, lease: Duration) -> BoxFuture<StoreResult<Acquired>> {
        if !lock.kind.is_exclusive() {
            let (entering, lock) = (self.enter(lock, lease, None), lock.clone());
            return Box::pin(async move { Ok(entering.await?.into_acquired(&lock)) });
        }
        self.connection.request(Call::of("acquire", lock).number(millis(lease)), |answer| {
            Some(match answer.first()?.get(0) {
                None => Acquired::Granted,
                Some(holder) => Acquired::HeldBy(owner(holder).into()),
            })
        })
    }

    fn contend(
        &self,
        lock: &Lock,
        lease: Duration,
        keep: Duration,
    ) -> BoxFuture<StoreResult<Contended>> {
        if !self.is_for_contenders {
            let text = "a contender needs a listening channel: open one with open_listening";
            return Box::pin(async move { Err(StoreError::new(StoreErrorKind::Refused, text)) });
        }
        if !lock.kind.is_exclusive() {
            return self.enter(lock, lease, Some(keep));
        }
        let call = Call::of("contend", lock).number(millis(lease)).number(millis(keep));
        self.connection.request(call.owner(self.connection.listens_to()), contended)
    }

    fn draw(&self, lock: &Lock, take: Option<Duration>) -> BoxFuture<StoreResult<Drawn>> {
        let call = Call::of("draw", lock).number(take.map_or(0, millis));
        self.connection.request(call, |answer| {
            let row = answer.first()?;
            Some(match (row.get(0), row.get(1)) {
                (Some(token), _) => Drawn::Token(token.parse().ok()?),
                (None, Some(holder)) => Drawn::HeldBy(owner(holder).into()),
                (None, None) => Drawn::Gone,
            })
        })
    }

    fn renew(&self, batch: &[Renewal]) -> BoxFuture<StoreResult<Vec<Renewed>>> {
        renewals::renew(&self.connection, batch)
    }

    fn bring_along(
        &self,
        holder: &Renewal,
        others: &[Renewal],
    ) -> BoxFuture<StoreResult<(Renewed, usize)>> {
        let call = Call::of("bring_along", &holder.lock).number(lease_millis(holder));
        let call = call.number(self.claim()).owners(others.iter().map(|it| &*it.lock.owner));
        let call = call.numbers(others.iter().map(|it| millis(it.lease)));
        let call = others.iter().fold(call, |call, other| call.changing(&other.lock));
        self.connection.request(call, |answer| {
            Some((renewed(number(answer, 0)?), number(answer, 1)?.try_into().ok()?))
        })
    }

    fn release(&self, lock: &Lock, claim: Duration) -> BoxFuture<StoreResult<Released>> {
        self.connection.request(Call::of("release", lock).number(millis(claim)), |answer| {
            Some(match (number(answer, 0)?, text(answer, 1)) {
                (1, None) => Released::Freed,
                (1, Some(next)) => Released::Granted { owner: owner(next).into() },
                (2, _) => Released::Gone,
                _ => Released::Taken,
            })
        })
    }

    fn wake(&self, key: &Arc<str>, claim: Duration) -> BoxFuture<StoreResult<bool>> {
        let call = Call::new("wake").key(key).number(millis(claim));
        self.connection.request(call, |answer| Some(text(answer, 0)? == "t"))
    }

    fn inspect(&self, key: &Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
        self.connection.request(Call::new("inspect").key(key), |answer| {
            let Some(holder) = answer.first()?.get(0) else { return Some(None) };
            let remaining = duration(number(answer, 1)?);
            Some(Some(Holder { owner: owner(holder).into(), remaining }))
        })
    }

    fn into_admin(self: Arc<Self>) -> Option<Arc<dyn AdminChannel>> {
        Some(self)
    }
}

fn contended(answer: &Answer) -> Option<Contended> {
    Some(match number(answer, 0)? {
        1 => Contended::Granted,
        2 => Contended::Mine,
        _ => Contended::Queued {
            holder: owner(text(answer, 1)?).into(),
            remaining: duration(number(answer, 2)?),
            ahead: usize::try_from(number(answer, 3)?).ok()?,
        },
    })
}
