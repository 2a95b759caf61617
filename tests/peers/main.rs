//! Interoperation with other lock libraries on the same keys, and with real HTTP and gRPC clients.
//! `./tests/peers/run` fetches them and runs these tests.

mod fleet;
mod grpcio;
mod http_clients;
mod plain;
mod program;
mod redisson;
#[path = "../layer/shop/mod.rs"]
mod shop;
