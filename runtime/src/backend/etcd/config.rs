//! The settings of an etcd client: members, login, key prefix and timeouts.

use std::fmt;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::names::Names;
#[cfg(feature = "tls")]
use crate::backend::StoreResult;
#[cfg(feature = "tls")]
use crate::backend::tls::{Pem, Tls};

/// How to reach the members of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct EtcdConfig {
    pub(super) members: Vec<Member>,
    pub(super) login: Option<Login>,
    pub(super) names: Names,
    /// Encrypts connections, if the URL asks for it.
    #[cfg(feature = "tls")]
    pub(super) tls: Option<Tls>,
    /// The total timeout for finding a member, connecting to it and signing in.
    pub(super) connect_timeout: Duration,
    /// The timeout of each request.
    pub(super) response_timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) host: String,
    pub(super) port: u16,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Login {
    pub(super) user: String,
    pub(super) password: String,
}

impl EtcdConfig {
    /// Reads `etcd://[user:password@]host[:port],…[/prefix]`, or the same with `etcds://`.
    ///
    /// # Errors
    ///
    /// Returns a message that says how to fix the URL. It does not quote the URL, which may contain
    /// a password.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let rest = url.strip_prefix("etcd://").or_else(|| url.strip_prefix("etcds://"));
        let rest = rest.ok_or_else(|| wrong("there is no // after etcd:"))?;
        if rest.contains(['?', '#']) {
            return Err(wrong(
                "nothing can be set after a ? or # (in a password they are %3F and %23)",
            ));
        }
        let (login, rest) = match rest.rsplit_once('@') {
            None => (None, rest),
            Some((login, rest)) => (Some(Login::read(login)?), rest),
        };
        let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
        let members = hosts.split(',').map(Member::read).collect::<Result<_, _>>()?;
        let path = decoded(path.trim_end_matches('/'), "the prefix")?;
        let path = if path.is_empty() { DEFAULT_PREFIX } else { &path };
        Ok(Self {
            members,
            login,
            names: Names::under(path),
            #[cfg(feature = "tls")]
            tls: None,
            connect_timeout: Duration::from_secs(1),
            response_timeout: Duration::from_secs(1),
        })
    }

    pub(crate) fn with_timeouts(
        self,
        connect_timeout: Duration,
        response_timeout: Duration,
    ) -> Self {
        Self { connect_timeout, response_timeout, ..self }
    }

    /// Encrypts all connections.
    #[cfg(feature = "tls")]
    pub(crate) fn secured(self, pem: &Pem) -> StoreResult<Self> {
        Ok(Self { tls: Some(Tls::new(pem)?.for_http2()), ..self })
    }
}

impl Member {
    fn read(text: &str) -> Result<Self, String> {
        let (host, port) = match text.rsplit_once(':') {
            // An IPv6 address without a port.
            Some((_, port)) if port.ends_with(']') => (text, None),
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() {
            return Err(wrong("a host is missing"));
        }
        let port = port.map_or(Ok(DEFAULT_PORT), |port| {
            port.parse().map_err(|_| wrong(&format!("{port:?} is not a port")))
        })?;
        Ok(Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Login {
    fn read(text: &str) -> Result<Self, String> {
        let (user, password) =
            text.split_once(':').filter(|(user, _)| !user.is_empty()).ok_or_else(|| {
                wrong("the @ must follow a user and a password, with a colon between them")
            })?;
        Ok(Self { user: decoded(user, "the user")?, password: decoded(password, "the password")? })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

fn decoded(text: &str, what: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| wrong(&format!("{what} is not valid UTF-8")))
}

fn wrong(reason: &str) -> String {
    format!(
        "the etcd: URL cannot be used: {reason}: write etcd://host:2379,host:2379/prefix or \
         etcd://user:password@host/, with special characters percent-encoded"
    )
}

const DEFAULT_PORT: u16 = 2379;
const DEFAULT_PREFIX: &str = "distlock";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_members_login_and_prefix() {
        let config =
            EtcdConfig::from_url("etcd://app:p%40ss%2F@h1,h2:22,[::1],[::2]:7/app/locks/").unwrap();
        let members: Vec<_> = config.members.iter().map(ToString::to_string).collect();
        assert_eq!(members, ["h1:2379", "h2:22", "[::1]:2379", "[::2]:7"]);
        assert_eq!(config.login, Some(Login { user: "app".into(), password: "p@ss/".into() }));
        assert_eq!(config.names.prefix(), "app/locks/");
        assert!(!format!("{config:?}").contains("p@ss"));

        let config = EtcdConfig::from_url("etcd://h1").unwrap();
        assert_eq!((config.names.prefix(), config.login), ("distlock/", None));
    }

    #[test]
    fn other_urls_are_refused_with_the_reason_and_without_the_password() {
        for (url, reason) in [
            ("etcd:h1", "//"),
            ("etcd://", "host is missing"),
            ("etcd://h1,,h2", "host is missing"),
            ("etcd://h1:x", "not a port"),
            ("etcd://h1:70000", "not a port"),
            ("etcd://secret@h1", "a user and a password"),
            ("etcd://:secret@h1", "a user and a password"),
            ("etcd://u:secret?@h1", "%3F"),
            ("etcd://h1/?timeout=3", "nothing can be set"),
            ("etcd://u:secret%ff@h1", "UTF-8"),
        ] {
            let error = EtcdConfig::from_url(url).unwrap_err();
            assert!(error.contains(reason) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
