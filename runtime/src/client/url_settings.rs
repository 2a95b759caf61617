//! Reads the settings that a URL may have for every store, and refuses those that it must not have.

use std::time::Duration;

use super::store::{LONGEST_TIMEOUT, StoreSettings, response_timeout_in};
#[cfg(feature = "redis")]
use crate::backend::redis::LockFormat;
use crate::backend::toolkit::url::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT, StoreUrl};
use crate::error::LockError;

impl StoreSettings {
    /// These settings, with what a URL may set for every store.
    pub(super) fn for_url(&self, url: &mut StoreUrl) -> Result<Self, LockError> {
        let mut settings = self.clone();
        #[cfg(feature = "redis")]
        if url.strip_scheme_prefix(REDISSON) {
            settings.format = LockFormat::Redisson;
        }
        let timeout = url.untaken().filter(|(name, _)| *name == CONNECT_TIMEOUT).last();
        if let Some((_, text)) = timeout {
            // Values such as 0 and 2.5 are right for other drivers that share the URL. They stay untaken.
            let is_for_others = text.is_empty() || text == "0s" || text.parse::<f64>().is_ok();
            if let Some(timeout) = timeout_of(text) {
                settings.connection.connect_timeout = timeout.min(LONGEST_TIMEOUT);
                url.take_encoded(CONNECT_TIMEOUT);
            } else if !is_for_others {
                return Err(not_a_duration(CONNECT_TIMEOUT));
            }
        }
        // The builder has applied `response_timeout`, and a quorum's node must keep its quarter of that.
        let is_applied = response_timeout_in(url).is_some();
        // An empty value comes from a variable that is not set, and leaves the default.
        if url.take_encoded(RESPONSE_TIMEOUT).is_some_and(|text| !text.is_empty()) && !is_applied {
            return Err(not_a_duration(RESPONSE_TIMEOUT));
        }
        if url.untaken().any(|(name, _)| is_min_replicas(name)) {
            return Err(LockError::config(
                "min_replicas cannot be set in a URL: remove it there, and set it on the builder, in \
                 ClientSettings, or with the command's --min-replicas",
            ));
        }
        // Other clients take these for a prefix of their keys. Ignoring one would let tests and production
        // share their locks.
        let is_prefix = |name: &&str| {
            ["namespace", "keyprefix", "globalkeyprefix", "prefix"]
                .contains(&&*name.to_ascii_lowercase().replace(['-', '_'], ""))
        };
        let prefix = url.untaken().find(|(name, value)| is_prefix(name) && !value.is_empty());
        if let Some((name, _)) = prefix.filter(|_| !self.has_namespace) {
            return Err(LockError::config(format!(
                "{name} cannot be set in a URL, where it has had no effect: remove it there. To use \
                 a namespace, first stop all instances, and set it on the builder or in ClientSettings"
            )));
        }
        settings.connection =
            settings.connection.with_certificates_of(url).map_err(LockError::config)?;
        Ok(settings)
    }
}

/// Reads `5s`, or a number of seconds as PostgreSQL's URLs have it.
fn timeout_of(text: &str) -> Option<Duration> {
    let timeout =
        text.parse().map(Duration::from_secs).or_else(|_| distlock_template::duration(text));
    timeout.ok().filter(|timeout| !timeout.is_zero())
}

fn not_a_duration(name: &str) -> LockError {
    LockError::config(format!(
        "in the store's URL, {name} is not a duration: write a number above zero and a unit in lower \
         case, such as 3s"
    ))
}

/// Whoever writes this in a URL counts on a protection, so it must not be ignored like other names.
fn is_min_replicas(name: &str) -> bool {
    matches!(&*name.to_ascii_lowercase().replace(['-', '_'], ""), "minreplica" | "minreplicas")
}

/// The URL prefix that selects Redisson's lock format.
#[cfg(feature = "redis")]
pub(super) const REDISSON: &str = "redisson+";
