//! A store on tokio's clock, with a network that has faults, and with the mistakes that authors make.

use std::collections::HashMap;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use distlock::LockClient;
use distlock::settings::LockClientBuilder;
use distlock::store::{BoxError, LockStore, PermanentError};
use fastrand::Rng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::{ms, secs};

/// How the author has written the store. The first five are correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Design {
    Exact,
    WholeSeconds,
    OwnClocksWithMargin,
    /// Reads and writes in two steps, inside a transaction that locks the table.
    Transactions,
    /// Returns an error for a time that 32 bits of milliseconds cannot hold.
    RefusesLongTimes,

    CapsHolder,
    CapsKeep,
    CapsLease,
    ClockRoundedDown,
    CutsOwners,
    DollarNamesAField,
    IgnoresCase,
    IgnoresKeep,
    LeaseRoundedDown,
    MillisecondsAsSeconds,
    NoExpiry,
    OwnClocksWithoutMargin,
    RefusesLongTimesAsInAnOutage,
    ReleaseForAnyOwner,
    ReleaseInTwoSteps,
    RenewChangesNothing,
    RenewInTwoSteps,
    RenewRevives,
    RenewShortens,
    SecondsAsMilliseconds,
    TakeAlwaysSucceeds,
    TakeInTwoSteps,
    TakeOverInTwoSteps,
    TimesInI32,
    TimesInU32,
    TokensFromZero,
    TokensGoWithRecord,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    /// Each way takes 1 to 4 ms.
    Healthy,
    /// Each way takes 85 ms.
    Distant,
    /// Also delays 2 % of the messages by up to 2 s, and has each other fault at 1 % of the requests.
    Rough,
    /// Delays 7 % by up to 30 s, and has each other fault at 3 %.
    Wild,
}

/// A fault that a test chooses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Error,
    Hang,
    /// The next request fails immediately, and takes effect this much later.
    LateOnce(Duration),
    Panic,
    PermanentError,
    /// The next request takes this long to arrive.
    SlowOnce(Duration),
}

pub(crate) struct Server {
    design: Design,
    network: Network,
    start: Instant,
    random: Mutex<Rng>,
    tables: Mutex<Tables>,
    transaction: Semaphore,
    requests: AtomicUsize,
}

/// Times are in milliseconds.
#[derive(Default)]
struct Tables {
    records: HashMap<String, (String, u64)>,
    tokens: HashMap<String, u64>,
}

type PlannedFault = (&'static str, &'static str, Fault);

/// The store of one process.
#[derive(Clone)]
pub(crate) struct Mock {
    server: Arc<Server>,
    clock_ahead: u64,
    connections: Arc<Semaphore>,
    /// For the methods and keys that begin with these texts.
    faults: Arc<Mutex<Vec<PlannedFault>>>,
}

impl Server {
    pub(crate) fn healthy() -> Arc<Self> {
        Self::new(0, Design::Exact, Network::Healthy)
    }

    pub(crate) fn new(seed: u64, design: Design, network: Network) -> Arc<Self> {
        Arc::new(Self {
            design,
            network,
            start: Instant::now(),
            random: Mutex::new(Rng::with_seed(seed)),
            tables: Mutex::default(),
            transaction: Semaphore::new(1),
            requests: AtomicUsize::new(0),
        })
    }

    pub(crate) fn store(self: &Arc<Self>) -> Mock {
        self.store_of_process(0)
    }

    /// The clock of each second process is ahead, which matters only if the design reads it.
    pub(crate) fn store_of_process(self: &Arc<Self>, number: u64) -> Mock {
        let connections = Arc::new(Semaphore::new(Semaphore::MAX_PERMITS));
        let clock_ahead = number % 2 * SKEW;
        Mock { server: Arc::clone(self), clock_ahead, connections, faults: Arc::default() }
    }

    pub(crate) fn locked_keys(&self) -> Vec<String> {
        let (now, tables) = (self.now(), self.tables());
        let locked = tables.records.iter().filter(|(_, (_, end))| *end > now);
        locked.map(|(key, _)| key.clone()).collect()
    }

    /// How many requests are sent in the next `time`.
    pub(crate) async fn requests_during(&self, time: Duration) -> usize {
        let before = self.requests.load(Ordering::Relaxed);
        sleep(time).await;
        self.requests.load(Ordering::Relaxed) - before
    }

    pub(crate) fn has_issued_a_token(&self) -> bool {
        !self.tables().tokens.is_empty()
    }

    /// Gives `key` to `owner` for `time`, as an operator could.
    pub(crate) fn overwrite(&self, key: &str, owner: &str, time: Duration) {
        self.tables()
            .records
            .insert(key.to_owned(), (owner.to_owned(), self.end(self.now(), time)));
    }

    pub(crate) fn roll(&self, below: u64) -> u64 {
        self.random.lock().unwrap().u64(..below)
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap()
    }

    fn now(&self) -> u64 {
        1_000_000 + self.start.elapsed().as_millis() as u64
    }

    fn end(&self, now: u64, time: Duration) -> u64 {
        let milliseconds = time.as_micros().div_ceil(1_000) as u64;
        match self.design {
            _ if time.is_zero() => 0,
            Design::ClockRoundedDown => now / 1_000 * 1_000 + milliseconds.next_multiple_of(1_000),
            Design::LeaseRoundedDown => now + time.as_secs() * 1_000,
            Design::MillisecondsAsSeconds => now + milliseconds * 1_000,
            Design::OwnClocksWithMargin => now + milliseconds + SKEW,
            Design::SecondsAsMilliseconds => now + time.as_secs(),
            Design::TimesInI32 => now.saturating_add_signed((milliseconds as i32).into()),
            Design::TimesInU32 => now + u64::from(milliseconds as u32),
            Design::WholeSeconds => (now + milliseconds).next_multiple_of(1_000),
            _ => now + milliseconds,
        }
    }

    fn delay(&self) -> Duration {
        match (self.network, self.roll(100)) {
            (Network::Distant, _) => ms(85),
            (Network::Rough, 0..2) | (Network::Wild, 0..5) => ms(self.roll(2_000)),
            (Network::Wild, 5..7) => ms(self.roll(30_000)),
            _ => ms(1 + self.roll(4)),
        }
    }

    fn has_fault(&self) -> bool {
        let percent = match self.network {
            Network::Healthy | Network::Distant => 0,
            Network::Rough => 1,
            Network::Wild => 3,
        };
        self.roll(100) < percent
    }
}

impl Mock {
    pub(crate) fn with_connections(self, count: usize) -> Self {
        Self { connections: Arc::new(Semaphore::new(count)), ..self }
    }

    pub(crate) fn builder(&self) -> LockClientBuilder {
        let store = self.clone();
        LockClient::builder().store(async move || Ok(store.clone()))
    }

    pub(crate) async fn client(&self) -> LockClient {
        self.builder().connect().await.unwrap()
    }

    /// Gives a fault to the methods and keys that begin with these texts.
    pub(crate) fn plant(&self, method: &'static str, key: &'static str, fault: Fault) {
        self.faults.lock().unwrap().push((method, key, fault));
    }

    pub(crate) fn heal(&self) {
        self.faults.lock().unwrap().clear();
    }

    fn capped_in(&self, design: Design, time: Duration) -> Duration {
        if self.server.design == design { time.min(CAP) } else { time }
    }

    fn planted(&self, method: &str, key: &str) -> Option<Fault> {
        let mut faults = self.faults.lock().unwrap();
        let at = faults.iter().position(|it| method.starts_with(it.0) && key.starts_with(it.1))?;
        let is_once = matches!(faults[at].2, Fault::LateOnce(_) | Fault::SlowOnce(_));
        Some(if is_once { faults.remove(at).2 } else { faults[at].2 })
    }

    /// Sends an atomic `step` through the network. It goes on after its caller has dropped it.
    async fn send<T: Send + 'static>(
        &self,
        method: &str,
        key: &str,
        step: impl Fn(&Server, &mut Tables, &str, u64) -> T + Clone + Send + 'static,
    ) -> Result<T, BoxError> {
        let server = &self.server;
        server.requests.fetch_add(1, Ordering::Relaxed);
        let _connection = self.connections.acquire().await?;
        let has_own_clock =
            matches!(server.design, Design::OwnClocksWithMargin | Design::OwnClocksWithoutMargin);
        let own_time = has_own_clock.then(|| server.now() + self.clock_ahead);
        let is_folded = server.design == Design::IgnoresCase;
        let stored_key = if is_folded { key.to_lowercase() } else { key.to_owned() };
        let arrive_after = |delay| {
            let (server, key, step) = (Arc::clone(server), stored_key.clone(), step.clone());
            tokio::spawn(async move {
                sleep(delay).await;
                step(&server, &mut server.tables(), &key, own_time.unwrap_or_else(|| server.now()))
            })
        };
        let random_fault = || match (server.has_fault(), server.has_fault()) {
            (true, _) => Some(Fault::Hang),
            (_, true) => Some(Fault::LateOnce(ms(server.roll(12_000)))),
            _ => None,
        };
        let delay = match self.planted(method, key).or_else(random_fault) {
            None => server.delay(),
            Some(Fault::Error) => return Err(reset().into()),
            Some(Fault::Hang) => pending().await,
            Some(Fault::LateOnce(delay)) => {
                arrive_after(delay);
                return Err(reset().into());
            }
            Some(Fault::Panic) => panic!("a planted bug"),
            Some(Fault::PermanentError) => {
                let error = io::Error::new(io::ErrorKind::NotFound, "no such table");
                return Err(PermanentError::new(error).into());
            }
            Some(Fault::SlowOnce(delay)) => delay,
        };
        // A double of the request.
        if server.has_fault() {
            arrive_after(ms(server.roll(12_000)));
        }
        let reply = arrive_after(delay).await?;
        // A lost reply.
        if server.has_fault() {
            pending::<()>().await;
        }
        sleep(server.delay()).await;
        Ok(reply)
    }

    /// Writes the record of `key` if `is_allowed` accepts its present owner. `write` gets that record.
    async fn write_if(
        &self,
        (method, key): (&str, &str),
        has_two_steps: bool,
        is_allowed: impl Fn(Option<&str>) -> bool + Clone + Send + 'static,
        write: impl Fn(&Server, &mut (String, u64), u64) + Clone + Send + 'static,
    ) -> Result<bool, BoxError> {
        let design = self.server.design;
        let _transaction = match design {
            Design::Transactions => Some(self.server.transaction.acquire().await?),
            _ => None,
        };
        let has_two_steps = has_two_steps || design == Design::Transactions;
        if has_two_steps {
            let holder = self.holder(key).await?;
            if !is_allowed(holder.as_ref().map(|(owner, _)| owner.as_str())) {
                return Ok(false);
            }
        }
        let sees_ended = matches!(
            (design, method),
            (Design::NoExpiry, "take") | (Design::RenewRevives, "renew")
        );
        self.send(method, key, move |server, tables, key, now| {
            let record = tables.records.entry(key.to_owned()).or_default();
            let is_held = record.1 > if sees_ended { 0 } else { now };
            let writes = has_two_steps || is_allowed(is_held.then_some(&record.0));
            if writes {
                write(server, record, now);
            }
            writes
        })
        .await
    }
}

impl LockStore for Mock {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let design = self.server.design;
        let owner = match design {
            Design::CutsOwners => owner.chars().take(64).collect(),
            Design::DollarNamesAField if owner.starts_with('$') => String::new(),
            Design::RefusesLongTimes if lease.as_millis() >= 1 << 31 => {
                return Err(PermanentError::new("the time is too long").into());
            }
            Design::RefusesLongTimesAsInAnOutage if lease > CAP => {
                return Err("the time is too long".into());
            }
            _ => owner.to_owned(),
        };
        let lease = self.capped_in(Design::CapsLease, lease);
        let has_ended_record = self.server.tables().records.get(key).is_some_and(|it| it.1 > 0);
        self.write_if(
            ("take", key),
            design == Design::TakeInTwoSteps
                || design == Design::TakeOverInTwoSteps && has_ended_record,
            move |holder| holder.is_none() || design == Design::TakeAlwaysSucceeds,
            move |server, record, now| *record = (owner.clone(), server.end(now, lease)),
        )
        .await
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        let (design, owner) = (self.server.design, owner.to_owned());
        self.write_if(
            ("renew", key),
            design == Design::RenewInTwoSteps,
            move |holder| holder == Some(&owner),
            move |server, (_, end), now| {
                *end = match design {
                    Design::RenewChangesNothing => *end,
                    Design::RenewShortens => server.end(now, lease),
                    _ => server.end(now, lease).max(*end),
                };
            },
        )
        .await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        let (design, owner) = (self.server.design, owner.to_owned());
        let keep = if design == Design::IgnoresKeep { secs(0) } else { keep };
        let keep = self.capped_in(Design::CapsKeep, keep);
        if design == Design::TokensGoWithRecord {
            self.server.tables().tokens.remove(key);
        }
        self.write_if(
            ("release", key),
            design == Design::ReleaseInTwoSteps,
            move |holder| {
                holder.is_some_and(|it| it == owner || design == Design::ReleaseForAnyOwner)
            },
            move |server, (_, end), now| *end = server.end(now, keep),
        )
        .await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        let longest = self.capped_in(Design::CapsHolder, Duration::MAX);
        self.send("holder", key, move |_, tables, key, now| {
            let record = tables.records.get(key).filter(|(_, end)| *end > now);
            record.map(|(owner, end)| (owner.clone(), ms(end - now).min(longest)))
        })
        .await
    }

    async fn next_token(&self, key: &str) -> Result<Option<u64>, BoxError> {
        self.send("next_token", key, |server, tables, key, _| {
            let counter = tables.tokens.entry(key.to_owned()).or_default();
            *counter += 1;
            Some(*counter - u64::from(server.design == Design::TokensFromZero))
        })
        .await
    }
}

/// The same store, with only the required methods.
pub(crate) struct WithoutTokens(pub(crate) Mock);

impl LockStore for WithoutTokens {
    async fn take(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.0.take(key, owner, lease).await
    }

    async fn renew(&self, key: &str, owner: &str, lease: Duration) -> Result<bool, BoxError> {
        self.0.renew(key, owner, lease).await
    }

    async fn release(&self, key: &str, owner: &str, keep: Duration) -> Result<bool, BoxError> {
        self.0.release(key, owner, keep).await
    }

    async fn holder(&self, key: &str) -> Result<Option<(String, Duration)>, BoxError> {
        self.0.holder(key).await
    }
}

pub(crate) fn reset() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "connection reset")
}

/// A day less than a job keeps the key of its schedule.
const CAP: Duration = Duration::from_hours(104 * 24);

/// By how many milliseconds the processes' clocks differ.
const SKEW: u64 = 800;
