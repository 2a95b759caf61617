//! Each reply to the first commands of a connection: some mean "not now", others "never".

use std::time::Instant;

use distlock::LockClient;
use testkit::{Proxy, RedisServer, patient, unique_key};

use super::{refusal_of, while_held};
use crate::common::{LockText, ms};

const NOT_NOW: [&str; 3] = [
    "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
    "-LOADING Redis is loading the dataset in memory",
    "-ERR max number of clients reached",
];

#[tokio::test]
async fn transient_error_in_the_handshake_is_retried() {
    let with_hello = RedisServer::with_arguments(&["--requirepass", "sesame"]);
    let without =
        RedisServer::with_arguments(&["--requirepass", "sesame", "--rename-command", "HELLO", ""]);
    for (server, command) in
        [(&with_hello, "HELLO"), (&with_hello, "SELECT"), (&without, "AUTH"), (&without, "SELECT")]
    {
        for reply in NOT_NOW {
            let proxy = Proxy::start(server.address());
            proxy.answer_next(command, reply);
            println!("{command}: {reply}");

            while_held(patient(format!("redis://:sesame@{}/2", proxy.address())), |_| ()).await;
        }
    }
}

#[tokio::test]
async fn permissions_are_checked_also_if_the_server_is_busy_at_first() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "app", "on", ">sesame", "~*", "&*", "+@all", "-del"]);
    for reply in &NOT_NOW[..2] {
        let proxy = Proxy::start(server.address());
        proxy.include_self_test();
        proxy.answer_next("EVAL", reply);

        let text = refusal_of(&format!("redis://app:sesame@{}", proxy.address())).await;

        assert!(text.contains("grant +del"), "{text}");
    }
}

#[tokio::test]
async fn permanent_error_in_the_handshake_fails_connect() {
    let plain = RedisServer::start();
    let no_scripts = RedisServer::with_arguments(&[
        "--rename-command",
        "EVAL",
        "",
        "--rename-command",
        "EVALSHA",
        "",
    ]);
    let no_hello =
        RedisServer::with_arguments(&["--requirepass", "sesame", "--rename-command", "HELLO", ""]);
    plain.run::<()>(&["ACL", "SETUSER", "app", "on", ">sesame", "~*", "&*", "+@all", "-select"]);
    for (url, told) in [
        (format!("{}99", plain.url()), "has no database 99"),
        (format!("redis://app:sesame@{}/2", plain.address()), "grant +select"),
        (no_scripts.url(), "cannot serve locks: unknown command"),
        (no_hello.url(), "asks for a password"),
        (format!("redis://:hunter@{}", no_hello.address()), "wrong password"),
        (format!("redis-sentinel://{}/orders", plain.address()), "name the sentinels"),
    ] {
        let text = refusal_of(&url).await;
        assert!(text.contains(told) && !text.contains("hunter"), "{url}: {text}");
    }
}

/// Each attempt to connect is held back by the pause, and given up.
#[tokio::test]
async fn connections_do_not_pile_up_while_writes_are_paused() {
    let server = RedisServer::start();
    let builder = LockClient::builder().url(server.url());
    let locks = builder.connect_timeout(ms(50)).response_timeout(ms(50)).build().unwrap();
    server.run::<()>(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let count = |section: &str, label: &str| -> u32 {
        let info: String = server.run(&["INFO", section]);
        info.lines().find_map(|line| line.strip_prefix(label)).unwrap().parse().unwrap()
    };

    let start = Instant::now();
    for _ in 0..40 {
        locks.on(&unique_key("paused")).try_acquire().await.unwrap_err();
    }

    assert!(count("stats", "total_connections_received:") >= 30, "{:?}", start.elapsed());
    testkit::eventually("few connections are left", ms(20_000), async || {
        count("clients", "connected_clients:") <= 4
    })
    .await;
}
