//! Reaching a store: names, connections, TLS, accounts, and what stays secret.

mod connecting;
mod migrating;
mod names;
mod providers;
mod renewal_connection;
mod restricted;
mod secrets;
mod shown;
mod signing_in;
pub(crate) mod tls;
