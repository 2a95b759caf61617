//! The settings of a MariaDB or MySQL client: server, tables and timeouts.

use std::fmt;
use std::time::Duration;

use mysql_async::{Opts, OptsBuilder};

use super::step::Tables;
use crate::backend::login::check_after_login;

/// How to reach a database.
#[derive(Clone)]
pub(crate) struct MysqlConfig {
    pub(super) server: Opts,
    pub(super) tables: Tables,
    /// For messages: the server and the database, without user and password.
    pub(super) name: String,
    pub(super) connect_timeout: Duration,
    pub(super) response_timeout: Duration,
}

impl MysqlConfig {
    /// Reads `mysql://[user[:password]@]host[:port]/database[?socket=/path]`.
    ///
    /// # Errors
    ///
    /// Returns a message that says how to fix the URL, without any part that may be a password.
    pub(crate) fn from_url(url: &str) -> Result<Self, String> {
        let rest = url.split_once(':').map_or(url, |(_, rest)| rest);
        let (_, after_host) =
            rest.trim_start_matches('/').split_once(['/', '?', '#']).unwrap_or_default();
        check_after_login("mysql", after_host)?;
        let settings = rest.split_once('?').map_or("", |(_, settings)| settings);
        for setting in settings.split('&').filter(|setting| !setting.is_empty()) {
            let name = setting.split('=').next().unwrap_or_default();
            if name.contains("ssl") || name.contains("tls") {
                return Err(format!(
                    "the setting {name:?} in a mysql: URL: distlock has no TLS for MariaDB and MySQL; connect through a socket, a \
                     private network or a tunnel"
                ));
            }
            if !SETTINGS.contains(&name) {
                return Err(format!(
                    "the setting {name:?} in a mysql: URL is unknown (supported: {})",
                    SETTINGS.join(", ")
                ));
            }
        }
        let server = Opts::from_url(&format!("mysql:{rest}"))
            .map_err(|error| format!("this mysql: URL cannot be used ({error}): {EXAMPLE}"))?;
        let database = server.db_name().filter(|name| !name.is_empty());
        let database =
            database.ok_or_else(|| format!("a mysql: URL names no database: {EXAMPLE}"))?;
        let database = database.to_owned();
        let host = server.ip_or_hostname().trim_matches(['[', ']']).to_owned();
        let port = server.tcp_port();
        let name = match server.socket() {
            Some(path) => format!("{path}/{database}"),
            None => format!("{host}:{port}/{database}"),
        };
        // Set the host explicitly: `mysql_async` resolves a URL's host with a blocking call. The
        // other settings save it from querying the server for values that do not matter here.
        let server = OptsBuilder::from_opts(server)
            .ip_or_hostname(host)
            .prefer_socket(false)
            .max_allowed_packet(Some(MESSAGE_AT_MOST))
            .wait_timeout(Some(0));
        let timeout = Duration::from_secs(1);
        Ok(Self {
            server: server.into(),
            tables: Tables::of(&database),
            name,
            connect_timeout: timeout,
            response_timeout: timeout,
        })
    }

    pub(crate) fn with_timeouts(self, connect: Duration, response: Duration) -> Self {
        Self { connect_timeout: connect, response_timeout: response, ..self }
    }

    /// The timeout of a step, including the time that the database may wait for a row lock.
    pub(super) fn answers_within(&self) -> Duration {
        self.response_timeout + ROW_WAIT
    }
}

impl fmt::Debug for MysqlConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MysqlConfig").field(&self.name).finish()
    }
}

/// How long a statement waits for a row lock: the shortest timeout that both servers support.
const ROW_WAIT: Duration = Duration::from_secs(1);

const EXAMPLE: &str = "write mysql://user:password@host:3306/database";
const SETTINGS: [&str; 1] = ["socket"];

/// The packet size limit, far above any request or reply.
const MESSAGE_AT_MOST: usize = 16 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_host_and_database() {
        for (url, name) in [
            ("mysql://app:s%40cret@db.example/shop", "db.example:3306/shop"),
            ("mariadb://app:s%40cret@db.example:3307/shop", "db.example:3307/shop"),
            ("mysql://app:s%40cret@[::1]/shop", "::1:3306/shop"),
            ("mysql://app:s%40cret@localhost/shop?socket=/run/my.sock", "/run/my.sock/shop"),
        ] {
            let config = MysqlConfig::from_url(url).unwrap();
            assert_eq!(config.name, name);
            assert_eq!(config.server.pass(), Some("s@cret"));
            assert!(!format!("{config:?}").contains("cret"));
        }
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused_without_its_password() {
        for (url, reason) in [
            ("mysql://", "write mysql://user"),
            ("mysql://app:secret@host", "no database"),
            ("mysql://app:secret@host/", "no database"),
            ("mysql://app:secret@host:port/shop", "write mysql://user"),
            ("mysql://app:secret@/shop", "write mysql://user"),
            ("mysql://app:secret@host/shop?pool_max=3", "\"pool_max\""),
            ("mysql://app:secret@host/shop?ssl-mode=REQUIRED", "no TLS"),
            ("mysql:shop", "write mysql://user"),
        ] {
            let error = MysqlConfig::from_url(url).unwrap_err();
            assert!(error.contains(reason), "{url}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
