//! A session for `distlock doctor`, which reaches the server as a client does.

use std::fmt;

use super::config::MysqlConfig;
use super::error::explain;
use super::greeting::NewSession;

/// A session with MariaDB or MySQL, whether or not the server is the primary.
pub struct MysqlSession {
    config: MysqlConfig,
    session: NewSession,
}

impl MysqlSession {
    /// Authenticates. The caller limits the time.
    pub async fn open(url: &str) -> Result<Self, String> {
        let config = MysqlConfig::from_text(url)?;
        let session = NewSession::open(&config).await.map_err(|error| error.to_string())?;
        Ok(Self { config, session })
    }

    /// The rows that `statements` return. `NULL` is an empty text.
    pub async fn ask(&mut self, statements: &str) -> Result<Vec<Vec<String>>, String> {
        let rows = self.session.query(statements).await;
        let rows = rows.map_err(|error| explain(&error, &self.config).to_string())?;
        Ok(rows.iter().map(|row| row.texts().collect()).collect())
    }
}

impl fmt::Debug for MysqlSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MysqlSession").field(&self.config).finish()
    }
}
