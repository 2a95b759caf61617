//! The settings in a `zookeeper:` URL: servers, root path, login and session timeout.

use std::fmt;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use zookeeper_client::Acls;

use crate::backend::login::check_after_login;

/// How to reach the servers, and where the locks are.
#[derive(Clone)]
pub(crate) struct ZookeeperConfig {
    /// `host:port,host:port`, for the client and for messages.
    pub(super) hosts: String,
    /// The parent of all keys' nodes, for example `/distlock`.
    pub(super) root: String,
    /// `user:password`.
    pub(super) digest: Option<String>,
    /// The session timeout: how long the servers keep the locks of a silent process.
    pub(super) session: Duration,
    /// The highest sequence number allowed in a queue.
    pub(super) last_number: i32,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
}

impl ZookeeperConfig {
    /// Reads `zookeeper://[user:password@]host[:port],host[:port].../path[?session=10s]`.
    ///
    /// # Errors
    ///
    /// Returns a message that says how to fix the URL, without the password.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let rest = url.strip_prefix("zookeeper://").unwrap_or_default();
        check_after_login("zookeeper", rest.split_once(['/', '?']).unwrap_or_default().1)?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (digest, hosts) = match server.rsplit_once('@') {
            None => (None, server),
            Some((credentials, hosts)) => (Some(digest(credentials)?), hosts),
        };
        if let Some(host) = hosts.split(',').find(|host| !is_host(host)) {
            return Err(format!("a zookeeper: URL names the host {host:?}: {EXAMPLE}"));
        }
        let timeout = Duration::from_secs(1);
        Ok(Self {
            hosts: hosts.to_owned(),
            root: root(path)?,
            digest,
            session: session(query)?,
            last_number: LAST_NUMBER,
            connect_timeout: timeout,
            response_timeout: timeout,
        })
    }

    /// The ACL for new nodes: only this client's user if it has a login, otherwise everyone.
    pub(super) fn acls(&self) -> Acls<'static> {
        if self.digest.is_some() { Acls::creator_all() } else { Acls::anyone_all() }
    }

    /// How long a hold is guaranteed to last after a request that the servers answered.
    ///
    /// This is less than the session timeout. The leader, which expires sessions, learns of a
    /// client's message to a follower with the next heartbeat, half a tick later. A session has at
    /// least two ticks, so the delay is up to a quarter of the session. The leader may also know
    /// only of the previous message, which is an eighth of the session older (see `IDLE_PART`).
    pub(crate) fn hold(&self) -> Duration {
        self.session * 3 / 5
    }
}

fn digest(credentials: &str) -> Result<String, String> {
    let decoded = percent_decode_str(credentials).decode_utf8().ok();
    let decoded =
        decoded.filter(|text| text.split_once(':').is_some_and(|(user, _)| !user.is_empty()));
    decoded.map(Into::into).ok_or_else(|| {
        "a zookeeper: URL has something before the @ that is not a user and password: write \
         zookeeper://user:password@h1,h2/path"
            .to_owned()
    })
}

fn is_host(host: &str) -> bool {
    // The colons in brackets are those of an IPv6 address.
    let port_from = host.rfind(']').map_or(0, |end| end + 1);
    let (name, port) = match host[port_from..].find(':') {
        None => (host, None),
        Some(at) => (&host[..port_from + at], Some(&host[port_from + at + 1..])),
    };
    !name.is_empty()
        && !name.contains(char::is_whitespace)
        && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

fn root(path: &str) -> Result<String, String> {
    let decoded = percent_decode_str(path.trim_end_matches('/')).decode_utf8();
    let decoded = decoded.map_err(|_| format!("the path {path:?} is not UTF-8: {EXAMPLE}"))?;
    let Some(names) = decoded.strip_prefix('/') else { return Ok(DEFAULT_ROOT.to_owned()) };
    let is_name = |name: &str| {
        !matches!(name, "" | "." | "..")
            && !name
                .chars()
                .any(|sign| sign.is_control() || ('\u{e000}'..='\u{f8ff}').contains(&sign))
            && !name.contains(|sign| ('\u{fff0}'..='\u{ffff}').contains(&sign))
    };
    if !names.split('/').all(is_name) {
        return Err(format!("ZooKeeper has no node {decoded:?}: {EXAMPLE}"));
    }
    Ok(decoded.into_owned())
}

fn session(query: &str) -> Result<Duration, String> {
    if query.is_empty() {
        return Ok(DEFAULT_SESSION);
    }
    let text =
        query.strip_prefix("session=").filter(|text| !text.contains('&')).ok_or_else(|| {
            format!(
                "{query:?} is not a setting of a zookeeper: URL: the only setting is ?session=10s"
            )
        })?;
    let session = distlock_template::duration(text)
        .map_err(|error| format!("session of a zookeeper: URL: {error}"))?;
    if session < SHORTEST_SESSION {
        return Err(format!(
            "a session of {text} is too short to tell a busy process from a dead one: write ?session=1s or more"
        ));
    }
    Ok(session)
}

impl fmt::Debug for ZookeeperConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "zookeeper://{}{}", self.hosts, self.root)
    }
}

const EXAMPLE: &str = "write zookeeper://h1:2181,h2:2181,h3:2181/path";
const DEFAULT_ROOT: &str = "/distlock";

/// Matches the default lease of the other stores.
const DEFAULT_SESSION: Duration = Duration::from_secs(10);
const SHORTEST_SESSION: Duration = Duration::from_secs(1);

/// Stays below the overflow of the servers' 32-bit sequence numbers, which would break the order.
const LAST_NUMBER: i32 = i32::MAX - (1 << 20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_servers_path_user_and_session() {
        let url = "zookeeper://app:s%40:cret@h1,h2:2182,[::1]:2183/shop/locks?session=6s";
        let config = ZookeeperConfig::from_url(url).unwrap();
        assert_eq!(config.hosts, "h1,h2:2182,[::1]:2183");
        assert_eq!(config.root, "/shop/locks");
        assert_eq!(config.digest.as_deref(), Some("app:s@:cret"));
        assert_eq!(config.session, Duration::from_secs(6));
        assert!(!format!("{config:?}").contains("cret"));
    }

    #[test]
    fn locks_have_a_path_of_their_own_by_default() {
        for url in ["zookeeper://h1", "zookeeper://h1/"] {
            let config = ZookeeperConfig::from_url(url).unwrap();
            assert_eq!((&*config.root, config.digest), ("/distlock", None), "{url}");
        }
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused_with_the_reason_and_without_its_password() {
        for (url, reason) in [
            ("zookeeper://", "the host \"\""),
            ("zookeeper:h1", "the host \"\""),
            ("zookeeper://h1,,h2/", "the host \"\""),
            ("zookeeper://h1:port/", "the host \"h1:port\""),
            ("zookeeper://h1:0/", "the host \"h1:0\""),
            ("zookeeper://secret@h1/", "user:password@"),
            ("zookeeper://h1//a", "no node"),
            ("zookeeper://h1/a/../b", "no node"),
            ("zookeeper://h1/a%00", "no node"),
            ("zookeeper://h1/a%ff", "not UTF-8"),
            ("zookeeper://h1/a?timeout=3s", "?session=10s"),
            ("zookeeper://h1/a?session=3", "`3` has no unit"),
            ("zookeeper://h1/a?session=300ms", "?session=1s"),
        ] {
            let error = ZookeeperConfig::from_url(url).unwrap_err();
            assert!(error.contains(reason), "{url}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
