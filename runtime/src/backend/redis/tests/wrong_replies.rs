//! A reply of the wrong shape may be that of another request, so it must end its connection.

use redis::{Value, parse_redis_value};

use super::*;
use crate::backend::redis::command::reply::Reader;
use crate::backend::redis::command::{admin_reply, reply};
use crate::backend::redis::connection::state::ConnectionState;

#[test]
fn reply_of_the_wrong_shape_is_an_error_and_ends_the_connection() {
    let readers: &[Reader<()>] = &[
        |it, from| reply::acknowledged(it, from).map(drop),
        |it, from| reply::brought(&it, from).map(drop),
        |it, from| reply::woken(it, from).map(drop),
        #[cfg(feature = "cluster")]
        |it, from| reply::next_token(&it, from).map(drop),
        |it, from| redisson::reply::acquired(it, from).map(drop),
        |it, from| redisson::reply::released(it, from).map(drop),
        |it, from| admin_reply::occupancy(it, from).map(drop),
        |it, from| admin_reply::replaced(it, from).map(drop),
        |it, from| admin_reply::scanned(&it, from).map(drop),
    ];
    for (index, read) in readers.iter().enumerate() {
        for wire in ["+OK\r\n", "$5\r\nowner\r\n", "*1\r\n:1\r\n", "*2\r\n:1\r\n_\r\n"] {
            let reply: Value = parse_redis_value(wire.as_bytes()).unwrap();
            let from = ConnectionState::unconnected();

            assert!(read(reply, &from).is_err(), "reader {index}: {wire:?}");
            assert!(from.check().is_err(), "reader {index}: {wire:?}");
        }
    }
}

#[tokio::test]
async fn transaction_without_a_reply_for_its_acquire_or_its_token_grants_nothing() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.address());
    for (number, reply) in ["*1\r\n$15\r\n1796089214205-0", "*2\r\n_\r\n:1"].iter().enumerate() {
        let channel = backend_at(&proxy.url()).open().await.unwrap();
        let issue =
            |key| channel.issue_token(&lock(&format!("{key}{number}"), "ours"), Some(LEASE));
        issue("first").await.unwrap();
        // Redis 6 gets a script instead of a transaction.
        proxy.answer_next(if testkit::is_redis_6() { "EVALSHA" } else { "EXEC" }, reply);

        assert_fails_for_now(issue("second").await, "unexpected reply: array");
    }
}
