//! The tower layer, through its public API: in services, in axum, in tonic, over real sockets.

// The generated code of the gRPC example.
#[allow(dead_code, unreachable_pub, unused_qualifications, clippy::all)]
#[path = "../../examples/grpc_stock/stock.rs"]
mod stock;

mod kit;
mod shop;

// Tests, grouped by what can break.
mod answers;
mod bodies;
mod grpc;
mod holding;
mod keys;
mod stacks;
