//! Reading a queue from a server that may lag behind, or be cut off from the others.

use zookeeper_client::{Error, MultiWriteError};

use super::place::{self, Place};
use super::session::Session;
use crate::backend::StoreResult;

impl Session {
    /// Reads the holder and the waiters.
    pub(super) async fn queue(&self, key: &str) -> StoreResult<Vec<Place>> {
        self.queue_if_exists(key).await.map(Option::unwrap_or_default)
    }

    /// Like `queue`, but returns `None` if the key has no node.
    pub(super) async fn queue_if_exists(&self, key: &str) -> StoreResult<Option<Vec<Place>>> {
        let synced = self.client.sync(&self.config.root);
        self.queue_after(synced, key).await.map_err(|error| self.failed(&error))
    }

    /// Like `queue`, but never stale: a node that it lacks needs no removal.
    pub(super) async fn certain_queue(&self, key: &str) -> Result<Vec<Place>, Error> {
        Ok(self.queue_after(self.reach_majority(), key).await?.unwrap_or_default())
    }

    /// Sends a write that changes nothing. Its reply proves that a majority of the servers have the
    /// session, and later reads see all that they have.
    ///
    /// `sync` proves neither. A leader answers it alone, even if the others have elected a new one.
    pub(super) fn reach_majority(&self) -> impl Future<Output = Result<(), Error>> {
        let mut writer = self.client.new_multi_writer();
        let added = writer.add_check_version(&self.config.root, ANY_VERSION);
        let written = writer.commit();
        async move {
            added?;
            match written.await {
                // The servers commit a failed transaction like any other.
                Ok(_)
                | Err(MultiWriteError::OperationFailed {
                    source: Error::NoNode | Error::NoAuth,
                    ..
                }) => Ok(()),
                Err(error) => Err(error.into()),
            }
        }
    }

    /// Reads the queue right behind `sent`, a request that is under way.
    async fn queue_after(
        &self,
        sent: impl Future<Output = Result<(), Error>>,
        key: &str,
    ) -> Result<Option<Vec<Place>>, Error> {
        let directory = self.directory(key);
        let listed = self.client.list_children(&directory);
        sent.await?;
        match listed.await {
            Ok(nodes) => Ok(Some(place::queue(nodes))),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

const ANY_VERSION: i32 = -1;
