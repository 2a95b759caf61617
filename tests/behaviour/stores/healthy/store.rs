//! What the sweep needs of a store.

use async_trait::async_trait;
use distlock::LockClient;
use distlock::settings::LockClientBuilder;

use super::calls::Kind;

/// Running servers that only one test uses.
#[async_trait(?Send)]
pub(super) trait Store {
    /// A builder with the default settings.
    fn builder(&self) -> LockClientBuilder;

    /// The kinds of lock that the store supports. The sweep checks that it refuses the others.
    fn kinds(&self) -> &'static [Kind];

    /// A text for each entry that the store has for a lock. The text contains the lock's key.
    async fn entries(&self) -> Vec<String>;

    /// Removes what earlier clients have left for later ones, so that the servers are like new.
    async fn forget_clients(&self) {}
}

/// The keys that `observer` lists, for a store that the tests cannot read in another way.
pub(super) async fn listed_keys(observer: &LockClient) -> Vec<String> {
    let (mut pages, mut keys) = (observer.locks(""), Vec::new());
    while let Some(page) = pages.next().await.unwrap() {
        keys.extend(page.iter().map(|holder| holder.key().to_owned()));
    }
    keys
}
