//! Explains why connecting or authenticating failed.

use redis::ConnectionAddr::Tcp;
use redis::RedisError;

use crate::backend::StoreError;
use crate::backend::redis::command::error;
use crate::backend::redis::found::FoundServer;
use crate::backend::redis::server::Server;

pub(crate) fn explain(error: &RedisError, server: &Server, found: &FoundServer) -> StoreError {
    let explained = error::explain(error, &found.address);
    let is_dropped = error.is_connection_dropped() && !error.is_connection_refusal();
    if is_dropped && matches!(found.info.addr(), Tcp(..)) {
        // A TLS port drops a plaintext connection in this way.
        let text = format!("{explained}: if the server expects TLS on this port, write rediss://");
        return StoreError::new(explained.kind, text);
    }
    if !error::is_wrong_password(error) {
        return explained;
    }
    let text = if server.config.authenticator.has_closure() {
        format!("wrong password for redis at {}", found.address)
    } else if found.info.redis_settings().password().is_none() {
        format!(
            "{explained}: the URL has a user but no password; write a password alone as \
             redis://:password@host"
        )
    } else {
        return explained.about_login();
    };
    StoreError::permanent(text).about_login()
}
