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

/// The error for a URL that cannot be used, without its password.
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

/// The `redis` crate's message, without the error kind, which tells the user nothing.
pub(crate) fn reason(error: &RedisError) -> String {
    let detail = error.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
    let reason = error.to_string();
    let end = reason.find(" - ").unwrap_or(reason.len());
    format!("{}{detail}", reason[..end].to_lowercase())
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
        // The `@` may be inside a password in the query, so neither side is safe to show.
        Some((before, _)) if before.contains('?') && before.contains('=') => "***".to_owned(),
        Some((user, host)) => match user.split_once(':') {
            // Perhaps a password whose colon was forgotten.
            None => format!("***@{host}"),
            Some((user, _)) => format!("{user}:***@{host}"),
        },
    };
    let Some((path, query)) = rest.split_once('?') else {
        // Some clients put settings after a comma: `host,password=secret`.
        return format!("{scheme}{}", masked_pair(&rest));
    };
    let (mut masked, mut separator) = (format!("{scheme}{path}"), '?');
    for pair in query.split('&') {
        masked.push(separator);
        // Text without a name may be the rest of a password that contains `&`.
        masked.push_str(&masked_pair(if pair.contains('=') { pair } else { "***" }));
        separator = '&';
    }
    masked
}

fn masked_pair(pair: &str) -> String {
    match pair.split_once('=') {
        // An allowlist, because `pass` has many spellings.
        Some((name, _)) if !SHOWN.contains(&name) => format!("{name}=***"),
        _ => pair.to_owned(),
    }
}

/// The query parameters that are not secret.
const SHOWN: [&str; 5] = ["db", "protocol", "sentinel_tls", "sentinel_user", "user"];
const KEEPALIVE: Duration = Duration::from_secs(10);
