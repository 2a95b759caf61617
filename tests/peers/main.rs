//! Interoperation with other lock libraries on the same keys. `./tests/peers/run` fetches them and
//! runs these tests.

mod fleet;
mod plain;
mod program;
mod redisson;
