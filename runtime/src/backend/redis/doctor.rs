//! The servers of a store, for `distlock doctor`, which sends them commands of its own.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use redis::ConnectionAddr;
use redis::aio::MultiplexedConnection;

use super::config::RedisConfig;
use super::connection::opening::dial::{DEFAULT_USER, Dialed, ask};
use super::connection::opening::failure::explain;
use super::connection::opening::open;
use super::found::FoundServer;
use super::server::{Server, Trust};
use crate::backend::toolkit::reporter::Reporter;
use crate::util::timeout::each_trip_within;

/// A server, with the login and the certificates that a client would use for it.
#[derive(Debug)]
pub struct ExaminedServer {
    server: Arc<Server>,
    found: FoundServer,
}

impl ExaminedServer {
    /// Asks the sentinels where the server is, if there are any.
    pub(crate) async fn find(config: RedisConfig) -> Result<Self, String> {
        Self::of(Server::new(config)).await
    }

    pub(super) async fn of(server: Server) -> Result<Self, String> {
        let found = server.find().await.map_err(|error| error.to_string())?;
        Ok(Self { server: Arc::new(server), found })
    }

    /// Host and port, without secrets.
    pub fn address(&self) -> &str {
        &self.found.address
    }

    /// Where the server listens. `None` if that may be a piece of a password.
    pub fn socket(&self) -> Option<&ConnectionAddr> {
        (!self.server.config.is_doubtful).then(|| self.found.info.addr())
    }

    /// The user that the URL logs in as.
    pub fn user(&self) -> &str {
        self.found.info.redis_settings().username().unwrap_or(DEFAULT_USER)
    }

    /// Whether the URL turns on early confirmation, and that can take effect on this kind of store.
    pub fn confirms_early(&self) -> bool {
        self.server.config.confirms_early
    }

    /// Connects as a client does, and says what its self-test found. `None` if that could not take
    /// a lock.
    pub async fn run_self_test(&self) -> Result<Option<String>, String> {
        let (server, owner) = (&self.server, Arc::new(Reporter::default()));
        let opened = open(server, owner, &["distlock:doctor"]).await;
        let hears = opened.map_err(|error| error.to_string())?.state().is_subscribed();
        let by_command = server.trusts(Trust::Command);
        Ok((by_command || server.trusts(Trust::Script)).then(|| {
            let taker = if by_command { "one command" } else { "a script" };
            let scripts = if server.may_be_sharded() {
                ", requests for different locks are not batched in one script"
            } else {
                ""
            };
            let messages = if hears { "arrive" } else { "do not arrive" };
            format!(
                "the self-test passed: {taker} takes a lock{scripts}, and notifications \
                 {messages}"
            )
        }))
    }

    /// Opens a RESP2 connection that lasts as long as the runtime. Checks no permissions.
    pub async fn connect(&self) -> Result<MultiplexedConnection, String> {
        let limit = self.server.config.settings.connect_timeout;
        let connecting = async {
            let mut dialed = self.server.dialer.dial_resp2(&self.found.info).await?;
            let database = self.found.info.redis_settings().db();
            if database != 0 {
                ask(&mut dialed.redis, redis::cmd("SELECT").arg(database)).await?;
            }
            Ok(dialed)
        };
        let dialed = each_trip_within(limit, pin!(connecting)).await;
        let dialed = dialed.ok_or_else(|| format!("no answer within {limit:?}"))?;
        let Dialed { mut redis, io_task, .. } =
            dialed.map_err(|error| explain(&error, &self.server, &self.found).to_string())?;
        tokio::spawn(async move {
            let _io_task = io_task;
            pending::<()>().await;
        });
        redis.set_response_timeout(limit);
        Ok(redis)
    }
}
