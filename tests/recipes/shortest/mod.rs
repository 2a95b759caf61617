//! The shortest program does not oversell: one attribute or one layer, with no opt-in.
//!
//! Each test runs two instances of a shop on Redis and PostgreSQL, with the default settings. The shop
//! reads its stock and then writes it, so only the lock keeps the books right. Its buyers hang up, time
//! out, stall and pad their ids.

mod buyers;
mod functions;
mod grpc;
mod routes;
mod shop;

#[path = "../../layer/shop/proto.rs"]
mod proto;
