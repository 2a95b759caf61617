//! The examples, built and run as a user runs them.

// The generated code of the gRPC example.
#[allow(dead_code, unreachable_pub, unused_qualifications, clippy::all)]
#[path = "../../examples/grpc_stock/stock.rs"]
mod stock;

mod actix;
mod duties;
mod getting_started;
mod instance;
mod instance_killed;
mod lock_lost;
mod service_stops;
mod sqlite_store;
mod stories;
