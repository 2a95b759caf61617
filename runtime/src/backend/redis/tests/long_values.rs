//! Listing locks on a server where another application keeps long strings.

use super::permissions::documented;
use super::*;

#[tokio::test]
async fn listing_copies_only_the_first_long_value() {
    let server = server_with_values_of(LONGEST_OWNER + 1);

    assert_eq!(list_as_viewer(&server).await, LOCKS);

    assert_eq!(server.calls_of("get"), LOCKS + 1);
    assert_eq!(denials(&server), 0);
}

#[tokio::test]
async fn listing_without_long_values_needs_no_strlen() {
    let server = server_with_values_of(LONGEST_OWNER);
    server.run::<()>(&["ACL", "SETUSER", "locks_viewer", "-strlen"]);

    assert_eq!(list_as_viewer(&server).await, LOCKS);

    assert_eq!(denials(&server), 0);
}

#[tokio::test]
async fn listing_tries_a_denied_strlen_once_and_finds_every_lock() {
    let server = server_with_values_of(LONGEST_OWNER + 1);
    server.run::<()>(&["ACL", "SETUSER", "locks_viewer", "-strlen"]);

    assert_eq!(list_as_viewer(&server).await, LOCKS);

    assert_eq!(denials(&server), 1);
}

#[tokio::test]
async fn forbidden_keys_do_not_make_a_listing_copy_long_values() {
    let server = server_with_values_of(LONGEST_OWNER + 1);
    for number in 0..OTHERS {
        server.run::<()>(&["SET", &format!("cart:{number}"), "apples"]);
    }

    assert_eq!(list_as_viewer(&server).await, LOCKS);

    assert_eq!(server.calls_of("get"), LOCKS + 1);
}

/// A server with the manual's viewer, locks with the longest owners that are always listed, and other
/// strings of so many `bytes`. One script reads them all.
fn server_with_values_of(bytes: usize) -> RedisServer {
    let server = RedisServer::start();
    server.run::<()>(&documented("locks_viewer"));
    for number in 0..OTHERS {
        server.run::<()>(&["SET", &format!("stock:page:{number}"), &"x".repeat(bytes)]);
    }
    for number in 0..LOCKS {
        let owner = format!("{:h>LONGEST_OWNER$}", format!("/{number:032x}"));
        server.run::<()>(&["SET", &format!("stock:{number}"), &owner, "EX", "600"]);
    }
    server
}

/// Returns how many locks are listed. The server's statistics then cover only the listing.
async fn list_as_viewer(server: &RedisServer) -> u64 {
    let url = format!("redis://locks_viewer:password@{}", server.address());
    let mut config = patient(config_from_url(&url).unwrap());
    config.settings.is_read_only = true;
    let admin = RedisBackend::new(config).open().await.unwrap().into_admin().unwrap();
    server.run::<()>(&["CONFIG", "RESETSTAT"]);
    server.run::<()>(&["ACL", "LOG", "RESET"]);
    admin.list(&"".into(), "".into()).await.unwrap().locks.len().try_into().unwrap()
}

/// How many commands the server has denied. An entry of its log counts the repetitions.
fn denials(server: &RedisServer) -> u64 {
    let entries: Vec<Vec<redis::Value>> = server.run(&["ACL", "LOG"]);
    entries.iter().map(|entry| redis::from_redis_value_ref::<u64>(&entry[1]).unwrap()).sum()
}

const LONGEST_OWNER: usize = 4096;
const LOCKS: u64 = 20;
const OTHERS: u64 = 20;
