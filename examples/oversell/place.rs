//! Where the instances find their lock: on a Redis server, or in files of this machine.

use std::error::Error;
use std::path::Path;

use distlock::{LockClient, LockKey};
use tokio::runtime::{Builder, Runtime};

use crate::server::Server;

pub(crate) enum Place {
    Files(Files),
    Redis(Box<Server>),
}

/// A folder of locks, and a client that looks at it.
pub(crate) struct Files {
    url: String,
    locks: LockClient,
    runtime: Runtime,
}

impl Place {
    /// Finds a Redis server or starts one; where there is none, the locks are files in `folder`.
    pub(crate) fn find(folder: &Path) -> Result<Self, Box<dyn Error>> {
        if let Some(server) = Server::find(folder)? {
            return Ok(Self::Redis(Box::new(server)));
        }
        Self::files(folder).map_err(|error| {
            format!(
                "there is no Redis, and {error}: put a redis-server on the PATH, or set REDIS_URL"
            )
            .into()
        })
    }

    /// The locks are files in `folder`.
    pub(crate) fn files(folder: &Path) -> Result<Self, Box<dyn Error>> {
        let url = format!("file://{}", folder.join("locks").display());
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let locks = runtime.block_on(LockClient::connect(&url))?;
        Ok(Self::Files(Files { url, locks, runtime }))
    }

    /// The URL that the instances connect to.
    pub(crate) fn url(&self) -> &str {
        match self {
            Self::Files(files) => &files.url,
            Self::Redis(server) => &server.url,
        }
    }

    /// Asks the store who holds `key`.
    pub(crate) fn owner(&self, key: &str) -> Result<Option<String>, Box<dyn Error>> {
        Ok(match self {
            Self::Files(Files { locks, runtime, .. }) => {
                let holder = runtime.block_on(locks.holder(LockKey::literal(key.to_owned())))?;
                holder.map(|(owner, _)| owner)
            }
            Self::Redis(server) => server.value(key)?,
        })
    }

    /// Why the lock of a dead process becomes free.
    pub(crate) fn frees_by(&self) -> &'static str {
        match self {
            Self::Files(_) => "the operating system freed the killed process's lock",
            Self::Redis(_) => "the killed process's lease expired",
        }
    }
}
