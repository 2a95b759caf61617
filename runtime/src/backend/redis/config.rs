//! The address, credentials and timeouts of a Redis server, and parsing them from a URL.

use std::time::Duration;

#[cfg(any(feature = "cluster", feature = "tls"))]
use redis::ConnectionAddr;
#[cfg(any(feature = "tls", test))]
use redis::ConnectionInfo;
use redis::{IntoConnectionInfo, RedisError};

use super::credentials::AskCredentials;
use super::endpoint::Endpoint;
use super::format::LockFormat;
#[cfg(feature = "tls")]
use super::url::over_tls;
use super::url::{reason, unusable, with_our_settings};
#[cfg(feature = "tls")]
use crate::backend::tls::{Pem, Tls};
use crate::backend::{StoreError, StoreErrorKind, StoreResult};

/// How to reach a server.
#[derive(Clone, Debug)]
pub(crate) struct RedisConfig {
    pub(crate) endpoint: Endpoint,
    /// Called for each new connection; overrides the credentials in the URL.
    pub(crate) credentials: Option<AskCredentials>,
    /// Encrypts connections to endpoints that ask for it.
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Tls>,
    /// Bounds finding the server, connecting, signing in and subscribing together. 1 second unless
    /// set: a second try still fits into the default `wait`.
    pub(crate) connect_timeout: Duration,
    /// Bounds each request. 1 second unless set: a renewal every third of the default lease has
    /// time for several.
    pub(crate) response_timeout: Duration,
    /// How long a client has to confirm a shared hold that it was granted.
    pub(crate) claim: Duration,
    pub(crate) format: LockFormat,
    /// Whether the client only looks at locks, and so needs no right to write.
    pub(crate) is_read_only: bool,
}

impl RedisConfig {
    /// Takes the server from `source`; protocol and socket settings are the library's.
    pub(crate) fn new(source: impl IntoConnectionInfo) -> Result<Self, RedisError> {
        source.into_connection_info().map(|info| Self::at(Endpoint::Fixed(with_our_settings(info))))
    }

    pub(crate) fn at(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            credentials: None,
            #[cfg(feature = "tls")]
            tls: None,
            connect_timeout: DEFAULT_CONNECT_TIMEOUT,
            response_timeout: DEFAULT_RESPONSE_TIMEOUT,
            claim: DEFAULT_CLAIM,
            format: LockFormat::default(),
            is_read_only: false,
        }
    }

    /// How to reach another host with these settings.
    #[cfg(feature = "cluster")]
    pub(crate) fn on_host(&self, host: &str, port: u16) -> Self {
        let endpoint = match &self.endpoint {
            Endpoint::Fixed(info) => {
                let host = host.to_owned();
                let addr = match info.addr() {
                    ConnectionAddr::TcpTls { insecure, tls_params, .. } => ConnectionAddr::TcpTls {
                        host,
                        port,
                        insecure: *insecure,
                        tls_params: tls_params.clone(),
                    },
                    _ => ConnectionAddr::Tcp(host, port),
                };
                Endpoint::Fixed(info.clone().set_addr(addr))
            }
            #[cfg(feature = "sentinel")]
            Endpoint::Sentinels(_) => self.endpoint.clone(),
        };
        Self { endpoint, ..self.clone() }
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn host_and_port(&self) -> Option<(String, u16)> {
        match self.endpoint.infos().next()?.addr() {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                Some((host.clone(), *port))
            }
            _ => None,
        }
    }

    pub(crate) fn with_timeouts(
        self,
        connect_timeout: Duration,
        response_timeout: Duration,
    ) -> Self {
        Self { connect_timeout, response_timeout, ..self }
    }

    /// Builds the TLS configuration, once for all connections.
    #[cfg(feature = "tls")]
    pub(crate) fn secured(self, pem: &Pem) -> StoreResult<Self> {
        let is_ours = |info: &ConnectionInfo| {
            matches!(info.addr(), ConnectionAddr::TcpTls { insecure: false, tls_params: None, .. })
        };
        if self.endpoint.infos().any(is_ours) {
            return Ok(Self { tls: Some(Tls::new(pem)?), ..self });
        }
        if pem.is_empty() {
            return Ok(self);
        }
        let text = "certificates are set, but the store is not asked for TLS: write rediss://, \
                    rediss-sentinel:// or rediss-cluster://";
        Err(StoreError::new(StoreErrorKind::Refused, text))
    }
}

/// Reads `redis://[user:password@]host[:port][/database]`, the same with `rediss://` for TLS,
/// `unix:///path[?db=..&user=..&pass=..]`, or
/// `redis-sentinel://[user:password@]host[:port],.../service[/database]`.
pub(crate) fn config_from_url(url: &str) -> StoreResult<RedisConfig> {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    match scheme {
        "redis-sentinel" | "rediss-sentinel" => from_sentinel_url(url, scheme, rest),
        "rediss" | "valkeys" => from_tls_url(url, rest),
        _ => RedisConfig::new(url).map_err(|error| {
            let form = "redis://[user:password@]host[:port][/database]";
            unusable(url, &reason(&error), form)
        }),
    }
}

#[cfg(feature = "tls")]
fn from_tls_url(url: &str, rest: &str) -> StoreResult<RedisConfig> {
    let form = "rediss://[user:password@]host[:port][/database]";
    if rest.contains('#') {
        let reason = "there is no TLS without a check of the server here: name its CA by the \
                      builder's tls_root_cert, and a # in a password as %23";
        return Err(unusable(url, reason, form));
    }
    // The `redis` crate accepts `rediss://` only if its own TLS feature is on.
    let info = format!("redis://{rest}").into_connection_info();
    let info = info.map_err(|error| unusable(url, &reason(&error), form))?;
    Ok(RedisConfig::at(Endpoint::Fixed(over_tls(with_our_settings(info)))))
}

#[cfg(not(feature = "tls"))]
fn from_tls_url(url: &str, _rest: &str) -> StoreResult<RedisConfig> {
    Err(no_feature(url, "tls"))
}

#[cfg(feature = "sentinel")]
fn from_sentinel_url(url: &str, scheme: &str, rest: &str) -> StoreResult<RedisConfig> {
    #[cfg(not(feature = "tls"))]
    if scheme == "rediss-sentinel" {
        return Err(no_feature(url, "tls"));
    }
    let sentinels = super::sentinel::read_url(rest, scheme == "rediss-sentinel");
    let sentinels = sentinels.map_err(|reason| {
        let form = format!(
            "{scheme}://[user:password@]host[:port],.../service[/database]\
             [?sentinel_user=..&sentinel_password=..&sentinel_tls=yes|no]"
        );
        unusable(url, &reason, &form)
    })?;
    Ok(RedisConfig::at(Endpoint::Sentinels(sentinels)))
}

#[cfg(not(feature = "sentinel"))]
fn from_sentinel_url(url: &str, _scheme: &str, _rest: &str) -> StoreResult<RedisConfig> {
    Err(no_feature(url, "sentinel"))
}

#[cfg(not(all(feature = "tls", feature = "sentinel")))]
fn no_feature(url: &str, feature: &str) -> StoreError {
    let scheme = url.split(':').next().unwrap_or_default();
    let text = format!("{scheme}: URLs need the feature {feature:?} of distlock");
    StoreError::new(StoreErrorKind::Refused, text)
}

const DEFAULT_CLAIM: Duration = Duration::from_millis(500);
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use redis::ProtocolVersion;

    use super::*;

    #[test]
    fn a_url_gives_user_password_database_and_always_resp3() {
        let config =
            config_from_url("redis://app:p%40ss@db.example:6380/2?protocol=resp2").unwrap();
        let info = only(&config);
        assert_eq!(info.addr().to_string(), "db.example:6380");
        assert_eq!(info.redis_settings().username(), Some("app"));
        assert_eq!(info.redis_settings().password(), Some("p@ss"));
        assert_eq!(info.redis_settings().db(), 2);
        assert_eq!(info.redis_settings().protocol(), ProtocolVersion::RESP3);
        assert!(info.tcp_settings().nodelay());
    }

    #[cfg(unix)]
    #[test]
    fn a_url_can_name_a_unix_socket() {
        let config = config_from_url("unix:///run/redis.sock?db=3&pass=secret").unwrap();
        let info = only(&config);
        assert_eq!(info.addr().to_string(), "/run/redis.sock");
        assert_eq!(info.redis_settings().db(), 3);
    }

    #[cfg(feature = "tls")]
    #[test]
    fn a_url_can_ask_for_tls_but_not_for_tls_without_a_check() {
        let config = config_from_url("rediss://app:p%40ss@db.example/2").unwrap();
        let info = only(&config);
        assert!(matches!(info.addr(), ConnectionAddr::TcpTls { insecure: false, .. }));
        assert_eq!(info.addr().to_string(), "db.example:6379");
        assert_eq!(info.redis_settings().db(), 2);
        let error = config_from_url("rediss://:secret@db.example/#insecure").unwrap_err();
        assert!(error.message.contains("tls_root_cert"), "{error}");
        assert!(!error.message.contains("secret@"), "{error}");
    }

    #[cfg(not(feature = "tls"))]
    #[test]
    fn a_url_with_tls_names_the_missing_feature() {
        let error = config_from_url("rediss://:secret@db.example/").unwrap_err();
        assert_eq!(&*error.message, "rediss: URLs need the feature \"tls\" of distlock");
    }

    fn only(config: &RedisConfig) -> &ConnectionInfo {
        config.endpoint.infos().next().unwrap()
    }

    #[test]
    fn a_bad_url_is_named_without_its_password_and_with_the_remedy() {
        for url in [
            "redis://app:secret@host/abc",
            "redis://app:sec/ret@host",
            "redis://app:secret@host:99999",
            "redis://:sec@ret@host:x",
            "app:secret@host",
            "redis://secret@host/abc",
            ":secret@host://",
            "unix:///run/redis.sock?%70ass=secret&db=x",
            "unix:///run/redis.sock?pass=secret&db=x",
            "redis://host/abc?db=2&password=secret",
            "redis://0.0.0.0",
            "",
        ] {
            let error = config_from_url(url).unwrap_err();
            assert_eq!(error.kind, StoreErrorKind::Refused);
            assert!(!error.message.contains("secret"), "{}", error.message);
            assert!(!error.message.contains("ret@"), "{}", error.message);
            assert!(error.message.contains("write redis://"), "{}", error.message);
        }
    }
}
