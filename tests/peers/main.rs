//! Interoperation with other lock libraries on the same keys, and with a real gRPC client.
//! `./tests/peers/run` fetches them and runs these tests.

mod fleet;
mod grpcio;
mod plain;
mod program;
mod redisson;
#[path = "../layer/shop/mod.rs"]
mod shop;
