//! Asking one sentinel.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{ConnectionInfo, RedisError, RedisResult, Value};

use super::service::{Primary, Sentinels};
use crate::backend::redis::command::error;
use crate::backend::redis::connection::opening::dial::{Dialed, Dialer, Pushes};
use crate::backend::redis::connection::opening::greeting::field;
use crate::backend::{StoreError, StoreResult};

/// The outcome of asking a sentinel.
#[derive(Clone, Debug)]
pub(super) enum Report {
    Primary(Primary),
    /// The sentinel does not monitor the service. Lists the services that it does monitor.
    Unknown(Vec<String>),
    Failed(StoreError),
}

impl Report {
    pub(super) fn silent(sentinel: &ConnectionInfo, limit: Duration) -> Self {
        let address = sentinel.addr();
        let text = format!("the sentinel at {address} did not answer within {limit:?}");
        Self::Failed(StoreError::unavailable(text))
    }
}

impl Sentinels {
    /// Connects to a sentinel and asks it.
    pub(super) async fn ask_once(&self, dialer: &Dialer, sentinel: &ConnectionInfo) -> Report {
        let Dialed { redis: mut connection, io_task: _io_task, .. } =
            match self.dial(dialer, sentinel, None).await {
                Ok(dialed) => dialed,
                Err(error) => return Report::Failed(error),
            };
        match ask(&mut connection, &self.service).await {
            Ok(Some(primary)) => Report::Primary(primary),
            Ok(None) => Report::Unknown(services(&mut connection).await),
            Err(error) => Report::Failed(explain(&error, sentinel)),
        }
    }

    /// Connects to a sentinel, unless it has just refused the password.
    pub(super) async fn dial(
        &self,
        dialer: &Dialer,
        sentinel: &ConnectionInfo,
        pushes: Pushes,
    ) -> StoreResult<Dialed> {
        // There is no closure to wait for.
        let turn = self.authenticator.begin(&sentinel.addr().to_string(), Duration::ZERO).await?;
        turn.end(dialer.dial(sentinel, pushes).await.map_err(|error| explain(&error, sentinel)))
    }
}

/// Asks for the primary of `service`. `None` if the sentinel does not know the service.
pub(super) async fn ask(
    connection: &mut MultiplexedConnection,
    service: &str,
) -> RedisResult<Option<Primary>> {
    let mut both = redis::pipe();
    // During a failover the first command names the new primary earlier. The second one has the
    // epoch.
    both.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(service);
    both.cmd("SENTINEL").arg("MASTER").arg(service);
    let mut replies = connection.send_packed_commands(&both, 0, 2).await?.into_iter();
    let address = replies.next().unwrap_or(Value::Nil).extract_error()?;
    let epoch = replies.next().as_ref().and_then(epoch).unwrap_or(0);
    let Some((host, port)) = redis::from_redis_value(address)? else { return Ok(None) };
    Ok(Some(Primary { host, port, epoch }))
}

/// The services that a sentinel monitors. Empty if the request fails.
async fn services(connection: &mut MultiplexedConnection) -> Vec<String> {
    let mut primaries = redis::cmd("SENTINEL");
    primaries.arg("MASTERS");
    let reply = connection.send_packed_command(&primaries).await.unwrap_or(Value::Nil);
    let Value::Array(primaries) = reply else { return Vec::new() };
    primaries.iter().filter_map(|primary| Some(field(primary, "name")?.to_owned())).collect()
}

fn epoch(primary: &Value) -> Option<u64> {
    field(primary, "config-epoch")?.parse().ok()
}

fn explain(error: &RedisError, sentinel: &ConnectionInfo) -> StoreError {
    let address = sentinel.addr();
    let remedy = match error::code(error) {
        _ if error::is_wrong_password(error) => {
            "rejected the password: check sentinel_user and sentinel_password"
        }
        _ if error::is_unknown_command(error) => {
            "is not running as a sentinel: name the sentinels, whose usual port is 26379, or \
             write redis:// for a single server"
        }
        "NOAUTH" => "asks for a password: write it into the URL as ?sentinel_password=..",
        "NOPERM" => {
            "denied permission: grant HELLO, SENTINEL GET-MASTER-ADDR-BY-NAME and SENTINEL MASTER"
        }
        _ => return error::explain(error, &format!("{address} (a sentinel)")),
    };
    let refusal = StoreError::permanent(format!("the sentinel at {address} {remedy}"));
    if error::is_wrong_password(error) { refusal.about_login() } else { refusal }
}
