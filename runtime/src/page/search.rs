//! Looking into the store for as long as somebody looks at the page: one search for all viewers of a process, which is
//! in nobody's way.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::time::sleep;

use super::found::Found;
use crate::client::{LockClient, LockPages};
use crate::error::{LockError, LockErrorKind};
use crate::util::clock::Timestamp;
use crate::util::task;

/// What all viewers of a page share.
pub(super) struct Search {
    pub(super) client: LockClient,
    progress: Mutex<Progress>,
}

/// How far the search is, and for whom it is done.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) found: Found,
    /// Whether all of the store was seen since somebody began to look.
    pub(super) is_complete: bool,
    /// Why nothing new is found, until something is.
    pub(super) trouble: Option<String>,
    is_running: bool,
    last_viewed_at: Timestamp,
    /// The keys that viewers see, and when they did last: these are looked at more often.
    viewed: HashMap<Arc<str>, Timestamp>,
}

impl Search {
    pub(super) fn new(client: LockClient) -> Arc<Self> {
        Arc::new(Self { client, progress: Mutex::default() })
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        // What a panic left is only shown, until the next search has replaced it.
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Somebody looks at the page: begins to search, unless that goes on already.
    pub(super) fn view(self: &Arc<Self>) {
        let mut progress = self.progress();
        progress.last_viewed_at = self.client.now();
        if std::mem::replace(&mut progress.is_running, true) {
            return;
        }
        drop(progress);
        let running = Running(Arc::downgrade(self));
        task::spawn(Box::pin(async move {
            // Both end when nobody looks any more; whoever comes then begins both again.
            tokio::select! {
                () = running.search() => {}
                () = running.look_at_viewed() => {}
            }
        }));
    }
}

impl Progress {
    /// These keys are on the screen of a viewer now.
    pub(super) fn note_viewed(&mut self, keys: impl Iterator<Item = Arc<str>>, now: Timestamp) {
        self.viewed.extend(keys.map(|key| (key, now)));
    }

    /// The viewed keys at which nobody has looked for the longest time.
    fn next_keys(&mut self, now: Timestamp) -> Vec<Arc<str>> {
        self.viewed.retain(|_, viewed_at| now.since(*viewed_at) < VIEWED_FOR);
        let mut keys: Vec<_> = self.viewed.keys().map(Arc::clone).collect();
        keys.sort_by_cached_key(|key| self.found.looked_at(key));
        keys.truncate(LOOKS_PER_ROUND);
        keys
    }
}

/// The search while it goes on. It ends with the page, some time after its last viewer, or with its runtime. Then what
/// was found is forgotten: it would be old when the next viewer comes.
struct Running(Weak<Search>);

impl Running {
    /// The page, if somebody looks at it.
    fn viewed(&self) -> Option<Arc<Search>> {
        let search = self.0.upgrade()?;
        let last_viewed_at = search.progress().last_viewed_at;
        (search.client.now().since(last_viewed_at) < SEARCHED_FOR).then_some(search)
    }

    /// Goes through the whole store again and again.
    ///
    /// Awaits: answers of the store, and pauses. It only looks.
    async fn search(&self) {
        let mut pages: Option<LockPages> = None;
        while let Some(search) = self.viewed() {
            if search.client.lacks_admin().is_some() {
                drop(search);
                return std::future::pending().await;
            }
            match pages.get_or_insert_with(|| search.client.locks("").paced()).next().await {
                Ok(Some(page)) => {
                    let mut progress = search.progress();
                    let now = search.client.now();
                    progress.found.note_page(&page, now);
                    progress.trouble = None;
                    continue;
                }
                Ok(None) => {
                    pages = None;
                    let mut progress = search.progress();
                    progress.found.note_end_of_search();
                    progress.is_complete = true;
                }
                Err(error) => {
                    search.progress().trouble = Some(error.to_string());
                }
            }
            // While it sleeps, the page may go.
            drop(search);
            sleep(BETWEEN_SEARCHES).await;
        }
    }

    /// Looks at what viewers see, and at what callers of this client wait for.
    ///
    /// Awaits: answers of the store, and pauses. It only looks.
    async fn look_at_viewed(&self) {
        while let Some(search) = self.viewed() {
            let now = search.client.now();
            let awaited = search.client.awaited().map(|(key, _)| key).take(LOOKS_PER_ROUND);
            let awaited: Vec<_> = awaited.collect();
            let keys = {
                let mut progress = search.progress();
                progress.note_viewed(awaited.into_iter(), now);
                progress.next_keys(now)
            };
            let mut trouble = None;
            for key in keys {
                if let Err(error) = look_at(&search, &key).await {
                    trouble = Some(error.to_string());
                    break;
                }
            }
            // With a list, the search finds out whether the store is back.
            if trouble.is_some() || search.client.lacks_admin().is_some() {
                search.progress().trouble = trouble;
            }
            drop(search);
            sleep(BETWEEN_LOOKS).await;
        }
    }
}

async fn look_at(search: &Search, key: &Arc<str>) -> Result<(), LockError> {
    let client = &search.client;
    let status = match client.inspect_stored(key).await {
        // Somebody has put something else there: it is no lock any more.
        Err(error) if error.kind() == LockErrorKind::ForeignValue => None,
        status => Some(status?),
    };
    let mut progress = search.progress();
    match status {
        Some(status) => {
            let is_ours = |owner: &str| client.made(owner);
            progress.found.note_status(key, &status, is_ours, client.now());
        }
        None => progress.found.forget(key),
    }
    Ok(())
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(search) = self.0.upgrade() {
            *search.progress() = Progress::default();
        }
    }
}

impl fmt::Debug for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Search").field("client", &self.client).finish_non_exhaustive()
    }
}

const BETWEEN_SEARCHES: Duration = Duration::from_secs(1);

const BETWEEN_LOOKS: Duration = Duration::from_secs(1);
/// A look takes a server some 0.02 ms.
const LOOKS_PER_ROUND: usize = 100;

/// A viewer asks every two seconds.
const VIEWED_FOR: Duration = Duration::from_secs(5);
const SEARCHED_FOR: Duration = Duration::from_secs(10);
