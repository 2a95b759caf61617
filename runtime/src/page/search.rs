//! Scans the store while the page has viewers. All viewers of a page share one throttled search.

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

/// State shared by all viewers of a page.
pub(super) struct Search {
    pub(super) client: LockClient,
    progress: Mutex<Progress>,
}

/// The results of the search so far, and the keys being viewed.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) found: Found,
    /// Whether the whole store has been scanned since the search started.
    pub(super) is_complete: bool,
    /// The last store error, cleared by the next success.
    pub(super) trouble: Option<String>,
    is_running: bool,
    last_viewed_at: Timestamp,
    /// The keys on viewers' screens, and when each was last shown. They are refreshed more often.
    viewed: HashMap<Arc<str>, Timestamp>,
}

impl Search {
    pub(super) fn new(client: LockClient) -> Arc<Self> {
        Arc::new(Self { client, progress: Mutex::default() })
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        // Poisoning is harmless: the data is only displayed, and the next search replaces it.
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a page view, and starts the search unless it is running.
    pub(super) fn view(self: &Arc<Self>) {
        let mut progress = self.progress();
        progress.last_viewed_at = self.client.now();
        if std::mem::replace(&mut progress.is_running, true) {
            return;
        }
        drop(progress);
        let running = Running(Arc::downgrade(self));
        task::spawn(Box::pin(async move {
            // The task ends when no viewer is left; the next viewer starts a new task.
            tokio::select! {
                () = running.search() => {}
                () = running.look_at_viewed() => {}
            }
        }));
    }
}

impl Progress {
    /// Records that `keys` are on a viewer's screen.
    pub(super) fn note_viewed(&mut self, keys: impl Iterator<Item = Arc<str>>, now: Timestamp) {
        self.viewed.extend(keys.map(|key| (key, now)));
    }

    /// The viewed keys that were refreshed least recently.
    fn next_keys(&mut self, now: Timestamp) -> Vec<Arc<str>> {
        self.viewed.retain(|_, viewed_at| now.since(*viewed_at) < VIEWED_FOR);
        let mut keys: Vec<_> = self.viewed.keys().map(Arc::clone).collect();
        keys.sort_by_cached_key(|key| self.found.looked_at(key));
        keys.truncate(LOOKS_PER_ROUND);
        keys
    }
}

/// A running search. It ends when the page is dropped, some time after the last view, or with its
/// runtime. Dropping it clears the results, which would be stale for the next viewer.
struct Running(Weak<Search>);

impl Running {
    /// The shared state, if the page still exists and was viewed recently.
    fn viewed(&self) -> Option<Arc<Search>> {
        let search = self.0.upgrade()?;
        let last_viewed_at = search.progress().last_viewed_at;
        (search.client.now().since(last_viewed_at) < SEARCHED_FOR).then_some(search)
    }

    /// Scans the whole store repeatedly.
    ///
    /// Cancel safe: it only reads.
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
            // Do not keep the page alive during the sleep.
            drop(search);
            sleep(BETWEEN_SEARCHES).await;
        }
    }

    /// Refreshes the keys that viewers see, and the keys that this client's callers wait for.
    ///
    /// Cancel safe: it only reads.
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
            // If the store can list locks, `search` clears the error instead.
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
        // The key now holds a value that is not a lock.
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
/// Inspecting one key takes a server about 0.02 ms.
const LOOKS_PER_ROUND: usize = 100;

/// How long a key counts as viewed. Browsers poll every two seconds.
const VIEWED_FOR: Duration = Duration::from_secs(5);
const SEARCHED_FOR: Duration = Duration::from_secs(10);
