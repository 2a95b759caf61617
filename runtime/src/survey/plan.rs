//! Chooses the requests of a survey: all of them for one that is made once, and the next few for a monitor.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::health::not_judged;
use super::jobs::Jobs;
use super::known::{Contact, Known, KnownLock};
use super::known_holder::KnownHolder;
use super::marks::Place;
use super::observation::Observation;
use super::overview::{Order, Overview};
use super::source::{OpenRollCall, Search, Source};
use super::view::{self, Listing};
use crate::backend::roll_call::Scope;
use crate::client::pace::Lister;
use crate::error::{LockError, LockErrorKind};
use crate::util::clock::Timestamp;
use crate::util::mutex::Mutex;

/// Sends requests to a source, and applies each reply to what is known, which it lends only for reading.
pub(super) struct Surveyor {
    pub(super) source: Source,
    known: Mutex<Known>,
}

/// What one round leaves to the next.
#[derive(Default)]
pub(super) struct Rounds {
    call: Option<OpenRollCall>,
    /// How many clients have answered the last roll call, and when the next one is due.
    clients: usize,
    call_at: Timestamp,
}

impl Surveyor {
    /// Only a monitor has a `contact`.
    pub(super) fn new(source: Source, contact: Option<Contact>) -> Self {
        Self { source, known: Mutex::new(Known { contact, ..Known::default() }) }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Known) -> T) -> T {
        read(&self.known.lock())
    }

    pub(super) fn apply(&self, observation: Observation) {
        self.known.lock().apply(observation, self.source.now());
    }

    /// Reads everything once, as fast as the store and the holders answer. With `on_page`, the search is paced,
    /// and passes it the number of known locks after each page.
    pub(super) async fn once(
        &self,
        observed: Duration,
        mut on_page: Option<&mut (dyn FnMut(usize) + Send)>,
    ) -> Result<Overview, LockError> {
        let source = &self.source;
        let mut keys = if let Scope::Only(key) = &source.scope {
            vec![Arc::clone(key)]
        } else {
            let mut search = source.search(on_page.is_some().then_some(Lister::Person));
            while self.read_page(&mut search).await? {
                on_page.iter_mut().for_each(|on_page| on_page(self.read(|it| it.locks.len())));
            }
            self.read(|known| known.keys(|_| true))
        };
        let too_many = (keys.len() > MAX_LOOKS).then(|| {
            format!("Only the first {MAX_LOOKS} locks were inspected: use a longer prefix to inspect others.")
        });
        keys.sort_unstable();
        keys.truncate(MAX_LOOKS);
        self.look(&keys).await?;
        if !observed.is_zero() && self.read(|known| !known.locks.is_empty()) {
            sleep(observed).await;
            self.look(&keys).await?;
        }
        match &source.scope {
            Scope::Only(key) => self.look(&self.read(|known| siblings(key, known))).await?,
            Scope::Under(_) => self.check_ticks().await,
        }
        let mut called = self.ask_clients().await;
        // Such a hold began after the search, or the store has lost it. A look and a later answer decide.
        let unlisted: Vec<_> = self.read(|it| it.unlisted().take(ROUND_LOOKS).cloned().collect());
        // The look fails if a client names a key that this user may not read.
        if !unlisted.is_empty() && self.look(&unlisted).await.is_ok() {
            called = self.ask_clients().await;
        }
        self.accept_refusal(called)?;

        let mut overview = self.read(|known| view::overview(known, source, Listing::WithMarks));
        overview.sort(Order::Key);
        let is_unjudged = overview.locks.iter().any(|lock| !lock.is_judged());
        overview.notes.splice(..0, too_many);
        overview.notes.extend(is_unjudged.then(|| not_judged(&source.client)));
        Ok(overview)
    }

    /// Reads a monitor's next page, of the `open` search or of a new one. Returns the pause that must follow.
    pub(super) async fn search_on(&self, open: &mut Option<Search>) -> Duration {
        let search = open.get_or_insert_with(|| self.source.search(Some(Lister::Monitor)));
        match self.read_page(search).await {
            // The search paces its own pages.
            Ok(true) => return Duration::ZERO,
            Ok(false) => {
                *open = None;
                self.check_ticks().await;
            }
            Err(error) => self.apply(Observation::SearchFailed(error)),
        }
        BETWEEN_SEARCHES
    }

    /// Makes a monitor's next round: ends the last roll call, looks at some locks, and calls the roll again if that
    /// is due. Returns the pause that must follow.
    pub(super) async fn round(&self, rounds: &mut Rounds, shown: HashSet<Arc<str>>) -> Duration {
        let source = &self.source;
        let mut called = self.end_roll_call(rounds).await;
        let had_all = self.read(Known::has_all);
        let keys = self.read(|known| next_keys(known, urgent_keys(known, source), &shown));
        self.apply(Observation::StartOfLooks { shown });
        let looked = self.look(&keys).await;
        if called.is_ok() && source.now() >= rounds.call_at {
            // The more clients answer, the fewer holds each names.
            let most = (ROUND_LINES / 2 / rounds.clients.max(1)).clamp(10, 500);
            called = source.call_roll(most).await.map(|call| rounds.call = call);
        }
        let error = self.accept_refusal(called).and(looked).err();
        self.apply(Observation::EndOfRound { had_all, has_called: rounds.call.is_some(), error });
        ROLL_CALL_TIMEOUT
    }

    pub(super) async fn look(&self, keys: &[Arc<str>]) -> Result<(), LockError> {
        for keys in keys.chunks(LOOKS_AT_ONCE) {
            for (key, seen) in keys.iter().zip(self.source.look(keys).await) {
                self.apply(match seen {
                    Err(error) if self.skips(key, &error) => Observation::NoLock(Arc::clone(key)),
                    seen => seen?,
                });
            }
        }
        Ok(())
    }

    /// Whether the survey goes on without `key`, after a look at it has failed.
    fn skips(&self, key: &Arc<str>, error: &LockError) -> bool {
        // The lock has ended, and something else has its key.
        if error.kind() == LockErrorKind::ForeignValue {
            return self.source.scope != Scope::Only(Arc::clone(key));
        }
        // A client may name a key that this user may not read, which must not stop a monitor.
        !error.is_retryable() && self.read(|it| it.contact.is_some() && !it.locks.contains_key(key))
    }

    /// Returns false at the end of the `search`.
    async fn read_page(&self, search: &mut Search) -> Result<bool, LockError> {
        let observation = self.source.page(search).await?;
        let is_page = matches!(observation, Observation::Page(_));
        self.apply(observation);
        Ok(is_page)
    }

    /// Looks again at the ticks for which the search has found neither a run nor a done mark.
    async fn check_ticks(&self) {
        let mut ticks = self.read(|known| Jobs::new(known, self.source.now()).doubtful_ticks());
        // So many doubtful ticks are no race of the search.
        self.apply(Observation::Unfinished(ticks.split_off(ticks.len().min(ROUND_LOOKS))));
        for ticks in ticks.chunks(LOOKS_AT_ONCE) {
            self.apply(self.source.unfinished(ticks).await);
        }
    }

    /// Asks the clients and waits for their answers, and once more if a holder does not answer.
    async fn ask_clients(&self) -> Result<(), LockError> {
        let own = self.source.own_client();
        for _ in 0..2 {
            let Some(call) = self.source.call_roll(MAX_HOLDS_PER_CLIENT).await? else { break };
            // Clients that are not known to answer get the first of these times.
            for due in [10, 4, 2, 1].map(|part| call.at + ROLL_CALL_TIMEOUT / part) {
                sleep(due.since(self.source.now())).await;
                let Some(answers) = self.source.answers(&call, MAX_LINES).await? else {
                    self.apply(Observation::VoidRollCall { refusal: None });
                    return Ok(());
                };
                self.apply(Observation::Answers(Some(answers)));
                // A client has nothing to say if it has released its lock in the meantime.
                let keys = self.read(|it| stalest(it, it.keys_without_answer(own), ROUND_LOOKS));
                self.look(&keys).await?;
                if self.read(|known| known.keys_without_answer(own).is_empty()) {
                    return Ok(());
                }
            }
            self.apply(Observation::EndOfRollCall { own });
            if self.read(|known| known.keys_with_missed_roll_call().is_empty()) {
                break;
            }
        }
        self.look(&self.read(|it| stalest(it, it.keys_with_missed_roll_call(), MAX_LOOKS))).await
    }

    /// Reads the answers to the open roll call. The more clients answer, the later the next one is due.
    async fn end_roll_call(&self, rounds: &mut Rounds) -> Result<(), LockError> {
        let Some(call) = rounds.call.take() else { return Ok(()) };
        let read = self.source.answers(&call, ROUND_LINES).await.map(|answers| {
            let clients = answers.as_ref().map(|answers| answers.reports.clients.len());
            rounds.clients = clients.unwrap_or_default();
            self.apply(Observation::Answers(answers));
            if clients.is_some() {
                self.apply(Observation::EndOfRollCall { own: self.source.own_client() });
            }
        });
        let pause = PAUSE_FOR_CLIENT.saturating_mul(rounds.clients.try_into().unwrap_or(u32::MAX));
        rounds.call_at = call.at + pause.min(LONGEST_PAUSE);
        read
    }

    /// A survey goes on without a roll call that the store refuses, but not if the store is down.
    fn accept_refusal(&self, called: Result<(), LockError>) -> Result<(), LockError> {
        match called {
            Err(error) if !error.is_retryable() => {
                self.apply(Observation::VoidRollCall { refusal: Some(error) });
                Ok(())
            }
            called => called,
        }
    }
}

/// The keys that may be stuck or lost.
fn urgent_keys(known: &Known, source: &Source) -> HashSet<Arc<str>> {
    let (reports, own) = (&known.answers.reports, Some(source.own_client()));
    let is_ours = |lock: &KnownLock| lock.holders.iter().any(|seen| seen.client() == own);
    // Our client holds these, although the store has shown only other holders.
    let mut urgent = source.own_keys();
    urgent.retain(|key| known.locks.get(key).is_some_and(|lock| !is_ours(lock)));
    urgent.extend(known.keys_with_missed_roll_call().into_iter().chain(known.unlisted().cloned()));
    urgent.extend(source.own_waits().iter().chain(&reports.waits).map(|it| Arc::clone(&it.key)));
    urgent.extend(reports.timeouts.iter().map(|timeouts| Arc::clone(&timeouts.key)));
    urgent
}

/// The keys of a round. The `urgent` ones fill up to half of it, and those `shown` up to eight tenths.
fn next_keys(known: &Known, urgent: HashSet<Arc<str>>, shown: &HashSet<Arc<str>>) -> Vec<Arc<str>> {
    let (urgent, shown) = (urgent.into_iter().collect(), shown.iter().cloned().collect());
    let mut keys = BTreeSet::new();
    for (mut candidates, tenths) in [(urgent, 5), (shown, 8), (known.keys(|_| true), 10)] {
        candidates.retain(|key| !keys.contains(key));
        keys.extend(stalest(known, candidates, ROUND_LOOKS * tenths / 10 - keys.len()));
    }
    keys.into_iter().collect()
}

/// The `most` of `keys` that were looked at least recently.
fn stalest(known: &Known, keys: Vec<Arc<str>>, most: usize) -> Vec<Arc<str>> {
    let looked_at = |key: &str| known.locks.get(key).map(|lock| lock.looked_at);
    let mut keys: Vec<_> = keys.into_iter().map(|key| (looked_at(&key), key)).collect();
    if keys.len() > most {
        keys.select_nth_unstable_by_key(most, |(looked_at, _)| *looked_at);
    }
    keys.into_iter().take(most).map(|(_, key)| key).collect()
}

/// If `key` may be a mark, the keys that say whether a job has set it, and whether its tick is done.
fn siblings(key: &str, known: &Known) -> Vec<Arc<str>> {
    let mut holders = known.locks.get(key).into_iter().flat_map(|lock| &lock.holders);
    let may_be_mark = known.marks.iter().next().is_some() || holders.any(KnownHolder::has_min_hold);
    let place = Place::of_tick(key).filter(|_| may_be_mark);
    let keys = place.into_iter().flat_map(|place| [place.claim_key(), place.done_key()]);
    keys.filter(|it| **it != *key).collect()
}

/// How long clients have to answer one roll call.
const ROLL_CALL_TIMEOUT: Duration = Duration::from_secs(1);
const BETWEEN_SEARCHES: Duration = Duration::from_secs(1);

/// How many looks are sent together. More would hold up the locks on the same connection.
const LOOKS_AT_ONCE: usize = 10;
/// A look takes a server about 0.02 ms.
const ROUND_LOOKS: usize = 100;

/// So a monitor causes about 50 answers a second at most, with this many lines in all.
const PAUSE_FOR_CLIENT: Duration = Duration::from_millis(20);
const ROUND_LINES: usize = 4000;
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// For a survey that is made once: its looks, the holds that each client names, and the lines of all answers.
const MAX_LOOKS: usize = 5000;
const MAX_HOLDS_PER_CLIENT: usize = 1000;
const MAX_LINES: usize = 10_000;
