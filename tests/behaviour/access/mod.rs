//! Reaching a store: names, connections, TLS, accounts, and what stays secret.

pub(crate) mod accounts;
mod authentication;
mod connecting;
mod migrating;
mod names;
mod new_authority;
#[cfg(all(feature = "mysql", feature = "postgres"))]
mod providers;
mod redis_client;
pub(crate) mod renewal_connection;
mod restricted;
mod secrets;
mod shown;
pub(crate) mod tls;
