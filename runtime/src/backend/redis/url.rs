//! Helpers for URLs, and the settings that apply to every connection.

use std::time::Duration;

#[cfg(any(feature = "sentinel", feature = "tls"))]
use redis::ConnectionAddr;
use redis::io::tcp::socket2::TcpKeepalive;
use redis::{ConnectionInfo, ProtocolVersion, RedisError};

use crate::backend::{StoreError, StoreErrorKind};

/// Applies the library's settings, notably RESP3, which pushes disconnects and grants.
pub(crate) fn with_our_settings(info: ConnectionInfo) -> ConnectionInfo {
    // Sending the library's name would cost two more commands per connect, and rights for them.
    let settings =
        info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3).set_skip_set_lib_name();
    let tcp = info
        .tcp_settings()
        .clone()
        .set_nodelay(true)
        .set_keepalive(TcpKeepalive::new().with_time(KEEPALIVE));
    info.set_redis_settings(settings).set_tcp_settings(tcp)
}

/// Asks for TLS instead of clear text.
#[cfg(any(feature = "sentinel", feature = "tls"))]
pub(crate) fn over_tls(info: ConnectionInfo) -> ConnectionInfo {
    let ConnectionAddr::Tcp(host, port) = info.addr().clone() else { return info };
    info.set_addr(ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None })
}

/// The error for a URL that cannot be used, without its password. `reason` must not quote the URL:
/// an unencoded password can end up in any part of it.
pub(crate) fn unusable(url: &str, reason: &str, form: &str) -> StoreError {
    let url = masked(url);
    StoreError::new(
        StoreErrorKind::Refused,
        format!(
            "cannot use the url {url:?}: {reason}: write {form}, with special characters in user \
             and password percent-encoded"
        ),
    )
}

/// The `redis` crate's message, without the error kind, which tells the user nothing, and without
/// the detail, which quotes the URL.
pub(crate) fn reason(error: &RedisError) -> String {
    let reason = error.to_string();
    let end = reason.find(" - ").unwrap_or(reason.len());
    reason[..end].to_lowercase()
}

/// Masks anything in `url` that may be a password, even if the URL is malformed.
fn masked(url: &str) -> String {
    let is_scheme = |at: &usize| {
        url[..*at].chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.'))
    };
    let scheme = url.find("://").filter(is_scheme).map_or(0, |at| at + 3);
    let (scheme, rest) = url.split_at(scheme);
    // Up to the last `@`: an unencoded `@` or `/` in a password is a common reason for this error.
    let rest = match rest.rsplit_once('@') {
        None => rest.to_owned(),
        // The `@` may be inside a password in a setting, so neither side is safe to show.
        Some((before, _)) if before.contains('?') || before.contains('=') => "***".to_owned(),
        Some((user, host)) => match user.split_once(':') {
            // Perhaps a password whose colon was forgotten.
            None => format!("***@{host}"),
            Some((user, _)) => format!("{user}:***@{host}"),
        },
    };
    let (path, query) = rest.split_once('?').unwrap_or((&rest, ""));
    // Some clients put settings after a comma: `host,password=secret`.
    if let Some((name, _)) = path.split_once('=') {
        return format!("{scheme}{name}=***");
    }
    let (mut shown, mut separator) = (format!("{scheme}{path}"), '?');
    if query.is_empty() {
        return shown;
    }
    for pair in query.split('&') {
        shown.push(separator);
        match pair.split_once('=') {
            // An allowlist, because `pass` has many spellings.
            Some((name, _)) if SHOWN.contains(&name) => shown.push_str(pair),
            // All that follows may be the rest of a password that contains `&`.
            Some((name, _)) => return format!("{shown}{name}=***"),
            None => return format!("{shown}***"),
        }
        separator = '&';
    }
    shown
}

/// The query parameters that are not secret.
const SHOWN: [&str; 5] = ["db", "protocol", "sentinel_tls", "sentinel_user", "user"];
const KEEPALIVE: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    use super::*;
    use crate::LockClient;
    use crate::backend::redis::config_from_url;

    #[test]
    fn no_refusal_shows_a_part_of_a_password() {
        assert_hidden(
            &[
                "redis://app:PASSWORD@h/2",
                "redis://h:1,password=PASSWORD",
                "rediss://app:PASSWORD@h/2",
                "unix:///socket?db=x&pass=PASSWORD",
                "redis+unix:///socket?pass=PASSWORD&db=x",
                "redis-sentinel://app:PASSWORD@h,i/orders",
                "redis-sentinel://h,i/orders?sentinel_password=PASSWORD",
                "rediss-sentinel://:PASSWORD@h,i/orders?sentinel_password=PASSWORD",
                "redis-cluster://app:PASSWORD@h,i",
                "redis-cluster://h,i?password=PASSWORD",
                "rediss-cluster://app:PASSWORD@h,i",
                "redlock://app:PASSWORD@h,i,j",
                "redisson+redis://app:PASSWORD@h",
            ],
            |url| {
                let builder = LockClient::builder().url(url);
                // Spares each valid URL the loading of the system's certificates.
                #[cfg(feature = "tls")]
                let builder = builder.tls_root_cert("no certificate");
                builder.build().err().map(|error| format!("{error} {error:?}"))
            },
        );
    }

    #[test]
    fn a_password_that_reads_as_sentinels_and_service_is_not_in_their_name() {
        assert_hidden(
            &["redis-sentinel://app:PASSWORD@h/orders", "redis-sentinel://app:1/PASSWORD@h/2"],
            |url| {
                let config = config_from_url(url).ok()?;
                Some(format!("{} {config:?}", config.endpoint.name()))
            },
        );
    }

    #[test]
    fn what_cannot_be_a_password_is_shown() {
        for (url, shown) in [
            ("redis://app:a/b@h:x/2?protocol=4", "redis://app:***@h:x/2?protocol=4"),
            ("unix:///socket?db=x&user=app&pass=a", "unix:///socket?db=x&user=app&pass=***"),
            ("redis-sentinel://h,i/s?misspelt=a", "redis-sentinel://h,i/s?misspelt=***"),
        ] {
            assert_eq!(masked(url), shown);
        }
    }

    /// Puts unencoded passwords, generated from a fixed seed, into each URL form. Asserts that the
    /// output of `shown` does not reveal them.
    fn assert_hidden(forms: &[&str], shown: fn(&str) -> Option<String>) {
        let passwords = "(1|1/)?(zq|zq|zq|[/?=&]|[/?=&]|[@:,]|[#%+;\\[\\] ]|[?&]protocol=){1,8}";
        // Compiled once: as a strategy, a `&str` compiles its pattern for every case.
        let passwords = proptest::string::string_regex(passwords).unwrap();
        let mut failures = Vec::new();
        for form in forms {
            let config = Config { cases: 2_000, failure_persistence: None, ..Config::default() };
            let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
            let outcome = TestRunner::new_with_rng(config, seeded).run(&passwords, |password| {
                let url = form.replace("PASSWORD", &password);
                let shown = shown(&url).unwrap_or_default();
                prop_assert!(!shown.contains("zq"), "{}: {}", url, shown);
                Ok(())
            });
            failures.extend(outcome.err().map(|failure| failure.to_string()));
        }
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
