//! The settings of an etcd client: members, login, key prefix and timeouts.

use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::names::Names;
use crate::backend::toolkit::authentication::Authenticator;
use crate::backend::toolkit::servers::{Servers, refuse_parameters};
use crate::backend::toolkit::settings::ConnectionSettings;
use crate::backend::toolkit::url::{Login, StoreUrl};

/// How to reach the members of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct EtcdConfig {
    pub(crate) servers: Servers,
    pub(super) login: Option<Login>,
    pub(super) authenticator: Authenticator,
    pub(super) names: Names,
    pub(crate) settings: ConnectionSettings,
    /// The interval of HTTP/2 pings.
    pub(super) ping_every: Duration,
}

impl EtcdConfig {
    /// Reads `etcd://[user:password@]host[:port],…[/prefix]`, or the same with `etcds://`.
    pub(crate) fn read(url: &StoreUrl, settings: &ConnectionSettings) -> Result<Self, String> {
        Self::of_parts(url, settings).map_err(|reason| url.unusable(&reason, FORM))
    }

    #[cfg(test)]
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        Self::read(&StoreUrl::parse(url).unwrap(), &ConnectionSettings::default())
    }

    pub(super) fn authenticates(&self) -> bool {
        self.login.is_some() || self.authenticator.has_closure()
    }

    fn of_parts(url: &StoreUrl, settings: &ConnectionSettings) -> Result<Self, String> {
        let servers = Servers::read(url, "etcd", DEFAULT_PORT)?;
        refuse_parameters(url)?;
        if url.fragment().is_some() {
            return Err("it has a fragment (#)".to_owned());
        }
        let login = url.login()?;
        let needs_password = settings.credentials.is_none();
        if login
            .as_ref()
            .is_some_and(|it| it.user.is_empty() || needs_password && it.password.is_none())
        {
            return Err("the @ must follow a user and a password, with a colon between them".into());
        }
        // Only the first slash is a delimiter: `//locks` names the prefix `/locks/`.
        let path = url.encoded_path().strip_prefix('/').unwrap_or_default().trim_end_matches('/');
        let path = percent_decode_str(path).decode_utf8();
        let path = path.map_err(|_| "the prefix is not valid UTF-8")?;
        Ok(Self {
            servers,
            login,
            authenticator: Authenticator::new(settings.credentials.clone()),
            names: Names::under(if path.is_empty() { DEFAULT_PREFIX } else { &path }),
            settings: settings.clone(),
            ping_every: PING_EVERY,
        })
    }
}

const FORM: &str = "etcd://[user:password@]host:2379,host:2379/prefix, or etcds:// for TLS";
const DEFAULT_PORT: u16 = 2379;
const DEFAULT_PREFIX: &str = "distlock";

/// By default, etcd closes connections that ping more often than every 5 seconds.
const PING_EVERY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_members_login_and_prefix() {
        let config =
            EtcdConfig::from_url("etcd://app:p%40ss%2F@h1,h2:22,[::1],[::2]:7/app/locks/").unwrap();
        assert_eq!(config.servers.to_string(), "h1:2379,h2:22,[::1]:2379,[::2]:7");
        let login = Login { user: "app".into(), password: Some("p@ss/".into()) };
        assert_eq!(config.login, Some(login));
        assert_eq!(config.names.prefix(), "app/locks/");
        assert!(!format!("{config:?}").contains("p@ss"));

        let config = EtcdConfig::from_url(" ETCD://h1\n").unwrap();
        assert_eq!((config.names.prefix(), config.login), ("distlock/", None));
    }

    #[test]
    fn slashes_in_a_prefix_keep_their_meaning() {
        for (path, prefix) in [("//", "distlock/"), ("//locks", "/locks/"), ("/a%2F", "a//")] {
            let config = EtcdConfig::from_url(&format!("etcd://h1{path}")).unwrap();
            assert_eq!(config.names.prefix(), prefix, "{path}");
        }
    }

    #[test]
    fn other_urls_are_refused_with_the_reason_and_without_the_password() {
        for (url, reason) in [
            ("etcd:h1", "no //"),
            ("etcd://", "host is missing"),
            ("etcd://h1,,h2", "host is missing"),
            ("etcd://h1:secret", "a port is not"),
            ("etcd://h1:70000", "a port is not"),
            ("etcd://https://h1:2379,https://h2:2379", "its own scheme"),
            ("etcd://secret@h1", "a user and a password"),
            ("etcd://:secret@h1", "a user and a password"),
            ("etcd://u:secret?@h1", "stray @"),
            ("etcd://u:1?secret@h1", "stray @"),
            ("etcd://h1/?ssl=true", "\"ssl\" is unknown"),
            ("etcd://h1/?password=secret", "\"password\" is unknown"),
            ("etcd://h1/a#secret", "a fragment"),
            ("etcd://u:secret%ff@h1", "UTF-8"),
        ] {
            let error = EtcdConfig::from_url(url).unwrap_err();
            assert!(error.contains(reason) && !error.contains("secret"), "{url}: {error}");
        }
    }
}
