//! The settings of a PostgreSQL client: servers, TLS and timeouts.

use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

use crate::backend::login::check_after_login;
#[cfg(feature = "tls")]
use crate::backend::tls::{Pem, Tls};
#[cfg(feature = "tls")]
use crate::backend::{StoreError, StoreErrorKind, StoreResult};

/// How to reach a database.
#[derive(Clone)]
pub(crate) struct PostgresConfig {
    /// The servers in the URL. One of them is the primary.
    pub(super) servers: Vec<Server>,
    /// The server behind the pooler (`direct=` in the URL), for the listening connection.
    pub(super) direct: Option<Server>,
    /// The names of the servers, for error messages.
    pub(super) name: String,
    /// The TLS settings, if `sslmode` requires encryption.
    #[cfg(feature = "tls")]
    pub(super) tls: Option<Tls>,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    /// How long a waiter has to confirm its grant of a group lock.
    pub(crate) claim: Duration,
}

#[derive(Clone)]
pub(super) struct Server {
    /// Host and database, without user and password.
    pub(super) name: String,
    pub(super) config: Config,
}

impl PostgresConfig {
    /// Reads `postgres://[user[:password]@]host[:port][,host[:port]...][/database][?parameters]`.
    /// The parameters are those of `tokio-postgres`, plus `direct=host[:port]` for the server
    /// behind a pooler. `sslmode` is stricter: an encrypted connection always verifies the
    /// certificate.
    ///
    /// # Errors
    ///
    /// Returns a message that says how to fix the URL. It does not quote the URL, which may contain
    /// a password.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let url = Url::split(url)?;
        let servers = url.hosts.split(',').map(|host| url.server_at(host));
        let servers: Vec<_> = servers.collect::<Result<_, _>>()?;
        let direct = url.direct.map(|host| url.server_at(host)).transpose()?;
        let names: Vec<_> = servers.iter().map(|server| server.name.as_str()).collect();
        let timeout = Duration::from_secs(1);
        Ok(Self {
            name: names.join(", "),
            servers,
            direct,
            #[cfg(feature = "tls")]
            tls: None,
            connect_timeout: timeout,
            response_timeout: timeout,
            claim: DEFAULT_CLAIM,
        })
    }

    /// Builds the TLS settings, once for all connections.
    #[cfg(feature = "tls")]
    pub(crate) fn secured(self, pem: &Pem) -> StoreResult<Self> {
        let is_encrypted = |server: &Server| server.config.get_ssl_mode() == SslMode::Require;
        if self.servers.iter().chain(&self.direct).any(is_encrypted) {
            return Ok(Self { tls: Some(Tls::new(pem)?), ..self });
        }
        if pem.is_empty() {
            return Ok(self);
        }
        let text = "certificates are set, but the store is not asked for TLS: add sslmode=require to the URL";
        Err(StoreError::new(StoreErrorKind::Refused, text))
    }
}

/// The parts of a URL. `server_at` builds a separate URL for each of its hosts.
struct Url<'a> {
    /// User and password, with the `@`.
    login: &'a str,
    hosts: &'a str,
    /// The database name, with the leading `/`.
    path: &'a str,
    direct: Option<&'a str>,
    encryption: SslMode,
    /// The parameters that are passed on to `tokio-postgres`.
    parameters: Vec<&'a str>,
}

impl<'a> Url<'a> {
    fn split(url: &'a str) -> Result<Self, String> {
        let (_, rest) = url.split_once("://").unwrap_or(("", url));
        let (login, rest) = rest.split_at(rest.find('@').map_or(0, |at| at + 1));
        // The `@` may be in the query instead of ending a login, as in `host/db?password=a@b`.
        if login.contains('?') && login.contains('=') {
            check_after_login("postgres", login)?;
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        check_after_login("postgres", rest)?;
        let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let mut this = Self {
            login,
            hosts,
            path,
            direct: None,
            encryption: SslMode::Disable,
            parameters: Vec::new(),
        };
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=') {
                Some(("direct", host)) => this.direct = Some(host),
                Some(("sslmode", mode)) => this.encryption = encryption(mode)?,
                Some(("sslcert" | "sslkey" | "sslrootcert", _)) => {
                    return Err("a postgres: URL cannot name certificates: pass them to the builder's tls_root_cert \
                                and tls_client_cert"
                        .to_owned());
                }
                _ => this.parameters.push(parameter),
            }
        }
        Ok(this)
    }

    fn server_at(&self, host: &str) -> Result<Server, String> {
        let Self { login, path, parameters, .. } = self;
        let url = format!("postgres://{login}{host}{path}?{}", parameters.join("&"));
        let mut config: Config = url
            .parse()
            .map_err(|error| format!("this postgres: URL cannot be used ({error}): {EXAMPLE}"))?;
        let (host, encryption) = match config.get_hosts() {
            [Host::Tcp(name)] => (name.clone(), self.encryption),
            // No TLS on a Unix socket: the traffic is local, and there is no host name to verify.
            #[cfg(unix)]
            [Host::Unix(path)] => (path.display().to_string(), SslMode::Disable),
            hosts => {
                let number = if hosts.is_empty() { "no host" } else { "a host twice" };
                return Err(format!("this postgres: URL names {number}: {EXAMPLE}"));
            }
        };
        let port = config.get_ports().first().copied().filter(|port| *port != 5432);
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        let database = config.get_dbname().or_else(|| config.get_user()).unwrap_or_default();
        let name = format!("{host}{port}/{database}");
        config.ssl_mode(encryption);
        Ok(Server { name, config })
    }
}

/// Parses `sslmode`. Rejects modes that may fall back to plain text.
fn encryption(mode: &str) -> Result<SslMode, String> {
    match mode {
        "disable" => Ok(SslMode::Disable),
        "require" | "verify-ca" | "verify-full" if cfg!(feature = "tls") => Ok(SslMode::Require),
        "require" | "verify-ca" | "verify-full" => {
            Err("sslmode in a postgres: URL needs the feature \"tls\" of distlock".to_owned())
        }
        _ => Err("sslmode in a postgres: URL must be \"require\", which also checks the server's certificate, or \
                  \"disable\""
            .to_owned()),
    }
}

impl std::fmt::Debug for PostgresConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PostgresConfig").field(&self.name).finish()
    }
}

/// The default time that a waiter has to confirm a grant.
const DEFAULT_CLAIM: Duration = Duration::from_millis(500);

const EXAMPLE: &str = "write postgres://user:password@host:5432/database, and percent-encode special characters in the \
                       password";

#[cfg(test)]
mod tests {
    use super::*;

    fn names(url: &str) -> Vec<String> {
        let config = PostgresConfig::from_url(url).unwrap();
        config.servers.into_iter().chain(config.direct).map(|server| server.name).collect()
    }

    #[test]
    fn a_url_names_hosts_and_database() {
        let config =
            PostgresConfig::from_url("postgresql://app:s%40c?ret@db.example/shop").unwrap();
        assert_eq!(config.name, "db.example/shop");
        assert_eq!(config.servers[0].config.get_password(), Some(&b"s@c?ret"[..]));
        assert_eq!(names("postgres://app@one:1,[::1]:2/shop"), ["one:1/shop", "::1:2/shop"]);
        assert_eq!(names("postgres://app@one"), ["one/app"]);
        assert_eq!(names("postgres:///shop?host=/run/postgresql"), ["/run/postgresql/shop"]);
        assert_eq!(names("postgres://%2Frun/shop"), ["/run/shop"]);
    }

    #[test]
    fn a_url_names_the_server_behind_a_pooler() {
        for url in [
            "postgres://pooler:6432/shop?direct=db",
            "postgres://pooler:6432/shop?direct=db&connect_timeout=3",
            "postgres://pooler:6432/shop?connect_timeout=3&direct=db:5432",
        ] {
            assert_eq!(names(url), ["pooler:6432/shop", "db/shop"], "{url}");
        }
    }

    #[test]
    fn a_url_says_clearly_whether_connections_are_encrypted() {
        let mode = |url: &str| {
            PostgresConfig::from_url(url).map(|config| config.servers[0].config.get_ssl_mode())
        };
        assert_eq!(mode("postgres://db/shop"), Ok(SslMode::Disable));
        assert_eq!(mode("postgres://db/shop?sslmode=disable"), Ok(SslMode::Disable));
        assert!(mode("postgres://db/shop?sslmode=prefer").unwrap_err().contains("require"));
        if cfg!(all(feature = "tls", unix)) {
            assert_eq!(mode("postgres://%2Frun/shop?sslmode=require"), Ok(SslMode::Disable));
        }
        for name in ["require", "verify-full"] {
            let mode = mode(&format!("postgres://db/shop?sslmode={name}"));
            if cfg!(feature = "tls") {
                assert_eq!(mode, Ok(SslMode::Require));
            } else {
                assert!(mode.unwrap_err().contains("feature"));
            }
        }
        assert!(
            mode("postgres://db/shop?sslrootcert=ca.pem").unwrap_err().contains("tls_root_cert")
        );
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused_without_its_password() {
        for url in [
            "postgres://",
            "postgres:///shop",
            "postgres://app:secret@host:port/shop",
            "postgres://app:secret@host/shop?host=other",
            "postgres://app:secret@host,/shop",
            "postgres://app:secret@host/shop?secret=1",
            "postgres://app:sec/ret@host/shop?direct=a:secret",
        ] {
            let error = PostgresConfig::from_url(url).unwrap_err();
            assert!(error.contains("postgres://user"), "{url}: {error}");
            assert!(!error.contains("secret@"), "{url}: {error}");
        }
    }
}
