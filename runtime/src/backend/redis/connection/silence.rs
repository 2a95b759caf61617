//! Checks whether a silent connection is dead, by opening a second connection.
//!
//! A firewall may forget a connection on which nothing was sent for a while. Then requests get no
//! reply, and no error either. If the server answers on a new connection meanwhile, the old one is
//! closed, and its requests fail at once instead of at their timeout.

use std::pin::pin;
use std::sync::{Arc, Weak};

use redis::Cmd;

use super::Connection;
use super::dial::{Dialect, Dialed, Observers};
use super::failure::explain;
use crate::backend::redis::found::FoundServer;
use crate::util::task;
use crate::util::timeout::{READING_TIME, each_trip_within};

/// Watches over `connection`, which leads to the server `found`.
pub(crate) fn watch(connection: &Arc<Connection>, found: FoundServer) {
    let weak = Arc::downgrade(connection);
    connection.state().in_flight.on_silence(Box::new(move || {
        task::spawn(check(Weak::clone(&weak), found.clone()));
    }));
}

async fn check(connection: Weak<Connection>, found: FoundServer) {
    let Some(connection) = connection.upgrade() else { return };
    let in_flight = &connection.state().in_flight;
    let reads = in_flight.reads();
    let (server, limit) = (&connection.server, connection.server.config.connect_timeout);
    let asking = async {
        let turn = server.config.sign_in.begin(&found.address, limit).await.ok()?;
        let found = found.with(turn.credentials.as_ref());
        let dialed = server.dialer.dial(&found.info, Observers::default()).await;
        let dialed = turn.end(dialed.map_err(|error| explain(&error, server, &found)));
        let Dialed { mut redis, io_task: _io_task, dialect, .. } = dialed.ok()?;
        for probe in probes(dialect) {
            let reply = redis.send_packed_command(&probe).await;
            // A refusal is an answer, too.
            if reply.is_err_and(|error| error.code().is_none()) {
                return None;
            }
            // Give the I/O task time to read replies that have arrived on the old connection.
            tokio::time::sleep(READING_TIME).await;
            if in_flight.reads() != reads || in_flight.under_way() == 0 {
                return None;
            }
        }
        Some(())
    };
    if each_trip_within(limit, pin!(asking)).await.flatten().is_some() {
        connection.state().close("redis answers on new connections, but not on this one");
        in_flight.give_up_all();
    }
}

/// The commands, one round trip each, that a server cannot all answer while it owes a reply on a
/// connection that works.
fn probes(dialect: Dialect) -> [Cmd; 3] {
    // A pause of writes, as in an orderly failover, lets `PING` through but holds back scripts.
    let mut script = redis::cmd("EVAL");
    let key = (dialect == Dialect::KeysOnly).then_some("distlock:silence");
    script.arg("return 1").arg(usize::from(key.is_some())).arg(key);
    // A server that was busy or paused answers all who waited, in any order, before it reads the
    // next request. So a `PING` follows both the greeting and the script.
    [redis::cmd("PING"), script, redis::cmd("PING")]
}
