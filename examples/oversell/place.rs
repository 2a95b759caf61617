//! Where the instances find their lock: on a Redis server, or in files of this machine.

use std::env;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use distlock::{LockClient, LockKey};
use tokio::runtime::{Builder, Runtime};

pub(crate) enum Place {
    Files(Files),
    Redis { url: String, client: Box<redis::Client> },
}

/// A folder of locks, and a client that looks at it.
pub(crate) struct Files {
    url: String,
    locks: LockClient,
    runtime: Runtime,
}

impl Place {
    /// The Redis of `REDIS_URL`. Without that variable, the locks are files in `folder`.
    pub(crate) fn find(folder: &Path) -> Result<Self, Box<dyn Error>> {
        let Ok(url) = env::var("REDIS_URL") else {
            return Self::files(folder).map_err(|error| format!("{error}: set REDIS_URL").into());
        };
        let client = redis::Client::open(&*url)
            .map_err(|error| format!("REDIS_URL needs the form redis://host:port/: {error}"))?;
        client
            .get_connection_with_timeout(PATIENCE)
            .map_err(|error| format!("cannot reach the server of REDIS_URL: {error}"))?;
        Ok(Self::Redis { url, client: Box::new(client) })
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
            Self::Redis { url, .. } => url,
        }
    }

    /// Asks the store who holds `key`.
    pub(crate) fn owner(&self, key: &str) -> Result<Option<String>, Box<dyn Error>> {
        Ok(match self {
            Self::Files(Files { locks, runtime, .. }) => {
                let holder = runtime.block_on(locks.holder(LockKey::literal(key.to_owned())))?;
                holder.map(|(owner, _)| owner)
            }
            Self::Redis { client, .. } => {
                let mut connection = client.get_connection_with_timeout(PATIENCE)?;
                redis::cmd("GET").arg(key).query(&mut connection)?
            }
        })
    }

    /// Why the lock of a dead process becomes free.
    pub(crate) fn frees_by(&self) -> &'static str {
        match self {
            Self::Files(_) => "the operating system freed the killed process's lock",
            Self::Redis { .. } => "the killed process's lease expired",
        }
    }
}

const PATIENCE: Duration = Duration::from_secs(5);
