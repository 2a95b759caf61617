//! The settings of a MariaDB or MySQL client: server, database and timeouts.

use std::fmt;
use std::time::Duration;

use mysql_async::{Opts, OptsBuilder};

use super::abandoned::Abandoned;
#[cfg(feature = "rustls")]
use super::tls::Encryption;
use super::url::{Address, Place};
use crate::backend::toolkit::authentication::Authenticator;
use crate::backend::toolkit::echo::DoubtfulUser;
use crate::backend::toolkit::settings::ConnectionSettings;
use crate::backend::toolkit::tls_parameters::TLS_FEATURES;
use crate::backend::toolkit::url::StoreUrl;

/// How to reach a database.
pub(crate) struct MysqlConfig {
    pub(super) server: Opts,
    #[cfg(feature = "rustls")]
    pub(super) encryption: Option<Encryption>,
    pub(super) authenticator: Authenticator,
    pub(super) user: DoubtfulUser,
    pub(super) database: String,
    /// For messages: the server and the database, without user and password.
    pub(super) name: String,
    pub(crate) settings: ConnectionSettings,
    /// Shared by all connections of the client.
    pub(super) abandoned: Abandoned,
}

impl MysqlConfig {
    /// # Errors
    ///
    /// Returns a message that says how to fix the URL, without any part that may be a password.
    pub(crate) fn from_url(
        url: &mut StoreUrl,
        settings: &ConnectionSettings,
    ) -> Result<Self, String> {
        let Address { place, database, login, tls } = Address::read(url)?;
        if tls.is_some() && !cfg!(feature = "rustls") {
            return Err(format!("TLS in a mysql: URL needs {TLS_FEATURES}"));
        }
        let password = login.password.as_deref().map(str::as_bytes);
        let user = DoubtfulUser::of(Some(&login.user), password, settings.credentials.is_some());
        // The last three save the driver from asking the server for values that do not matter here.
        let server = OptsBuilder::default()
            .user(Some(login.user))
            .pass(login.password)
            .db_name(Some(&database))
            .prefer_socket(false)
            .max_allowed_packet(Some(MESSAGE_AT_MOST))
            .wait_timeout(Some(0));
        let (name, server) = match place {
            Place::Socket(path) => (format!("{path}/{database}"), server.socket(Some(path))),
            Place::Host(host) => {
                (format!("{host}/{database}"), server.ip_or_hostname(host.name).tcp_port(host.port))
            }
        };
        Ok(Self {
            server: server.into(),
            #[cfg(feature = "rustls")]
            encryption: Encryption::new(tls, &settings.pem)?,
            authenticator: Authenticator::new(settings.credentials.clone()),
            user,
            database,
            name,
            settings: settings.clone(),
            abandoned: Abandoned::default(),
        })
    }

    /// Like `from_url`, with no certificates but those that the URL names.
    pub(crate) fn from_text(url: &str) -> Result<Self, String> {
        let mut url = StoreUrl::parse(url).ok_or("this is not a URL")?;
        let settings = ConnectionSettings::default().with_certificates_of(&mut url)?;
        Self::from_url(&mut url, &settings)
    }

    /// The timeout of a step, including the time that the database may wait for a row lock.
    pub(super) fn longest_silence(&self) -> Duration {
        self.settings.response_timeout + ROW_WAIT
    }
}

impl fmt::Debug for MysqlConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MysqlConfig").field(&self.name).finish()
    }
}

/// How long a statement waits for a row lock: the shortest timeout that both servers support.
pub(super) const ROW_WAIT: Duration = Duration::from_secs(1);

/// The packet size limit, far above any request or reply.
const MESSAGE_AT_MOST: usize = 16 * 1024 * 1024;
