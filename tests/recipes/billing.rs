//! The billing provider that the recipe for seats calls.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{io, mem};

use sqlx::PgPool;
use tokio::task::yield_now;

#[derive(Clone)]
pub(crate) enum Billing {
    /// Keeps its books in a table, so that processes share them, and gates and cuts apply.
    Table(PgPool),
    Fake(Arc<Mutex<Books>>),
}

/// What a fake has been sent, and what it does with the next request.
#[derive(Default)]
pub(crate) struct Books {
    pub(crate) ignores: Ignores,
    pub(crate) next: Option<Mishap>,
    /// The requests that were sent, and have not arrived yet.
    pub(crate) late: Vec<Request>,
    /// The keys of the applied requests, as far as the provider remembers them.
    pub(crate) keys: Vec<String>,
    teams: BTreeMap<i64, Team>,
}

/// Which requests a fake ignores.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Ignores {
    #[default]
    Nothing,
    LowerVersions,
    KnownKeys,
}

#[derive(Clone, Copy)]
pub(crate) enum Mishap {
    /// The request fails, and has no effect.
    Refused,
    /// The request fails, and takes effect at [`Billing::deliver_late_requests`].
    TimesOut,
    /// Like `TimesOut`, but the caller waits for ever.
    Hangs,
}

pub(crate) struct Request {
    team: i64,
    key: String,
    write: Write,
}

enum Write {
    State(Team),
    Change(i64),
}

#[derive(Clone, Copy, Default)]
struct Team {
    seats: i64,
    version: i64,
}

impl Billing {
    pub(crate) fn fake() -> Self {
        Self::Fake(Arc::default())
    }

    /// A repeat of a version has the same key.
    pub(crate) async fn set_seats(&self, team: i64, seats: i64, version: i64) -> io::Result<()> {
        if let Self::Table(db) = self {
            let set =
                "INSERT INTO billed VALUES ($1, $2) ON CONFLICT (team) DO UPDATE SET seats = $2";
            let set = sqlx::query(set).bind(team).bind(seats).execute(db).await;
            return set.map(drop).map_err(io::Error::other);
        }
        let write = Write::State(Team { seats, version });
        self.send(Request { team, key: format!("{team}/{version}"), write }).await
    }

    pub(crate) async fn add_seats(&self, team: i64, seats: i64, key: &str) -> io::Result<()> {
        self.send(Request { team, key: key.to_owned(), write: Write::Change(seats) }).await
    }

    pub(crate) async fn has_applied(&self, key: &str) -> bool {
        yield_now().await;
        let is_known = self.books().keys.iter().any(|known| known == key);
        yield_now().await;
        is_known
    }

    pub(crate) fn seats(&self, team: i64) -> i64 {
        self.books().teams.get(&team).map_or(0, |team| team.seats)
    }

    pub(crate) fn deliver_late_requests(&self) {
        let mut books = self.books();
        assert!(!books.late.is_empty(), "no request is late");
        for request in mem::take(&mut books.late) {
            books.receive(request);
        }
    }

    /// Empties the books, and keeps what the provider ignores.
    pub(crate) fn reset(&self) {
        let mut books = self.books();
        *books = Books { ignores: books.ignores, ..Books::default() };
    }

    pub(crate) fn books(&self) -> MutexGuard<'_, Books> {
        let Self::Fake(books) = self else { panic!("only a fake has its books in memory") };
        books.lock().unwrap()
    }

    async fn send(&self, request: Request) -> io::Result<()> {
        yield_now().await;
        let mishap = self.books().next.take();
        match mishap {
            None => self.books().receive(request),
            Some(Mishap::Refused) => {}
            Some(Mishap::TimesOut | Mishap::Hangs) => self.books().late.push(request),
        }
        yield_now().await;
        match mishap {
            None => Ok(()),
            Some(Mishap::Refused) => Err(io::ErrorKind::ConnectionRefused.into()),
            Some(Mishap::TimesOut) => Err(io::ErrorKind::TimedOut.into()),
            Some(Mishap::Hangs) => pending().await,
        }
    }
}

impl Books {
    fn receive(&mut self, request: Request) {
        let team = self.teams.entry(request.team).or_default();
        match (self.ignores, &request.write) {
            (Ignores::KnownKeys, _) if self.keys.contains(&request.key) => return,
            (Ignores::LowerVersions, Write::State(new)) if new.version < team.version => return,
            (_, Write::State(new)) => *team = *new,
            (_, Write::Change(seats)) => team.seats += seats,
        }
        self.keys.push(request.key);
    }
}
