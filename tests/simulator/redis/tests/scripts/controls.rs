//! What a test can do to the simulated Redis, and see of it.

use std::collections::BTreeSet;
use std::time::Duration;

use simulated_redis::{Reply, SCRIPTS, Server};

#[test]
fn command_is_executed_when_its_last_byte_arrives() {
    let mut server = Server::new();
    let id = server.connect();
    let bytes = redis::cmd("SET").arg(&["key", "value", "PX", "5"]).get_packed_command();
    for byte in bytes {
        assert_eq!(server.take_output(), []);
        server.receive(id, &[byte], NOW);
    }
    assert_eq!(server.take_output(), [(id, b"+OK\r\n".to_vec())]);

    let end = NOW + Duration::from_millis(5);
    assert_eq!(server.expires_at("key"), Some(end));
    assert_eq!(server.get("key", end), Some("value"));
    assert_eq!(server.keys(end + Duration::from_millis(1)).count(), 0);
}

#[test]
fn closed_connection_gets_no_messages() {
    let mut server = Server::new();
    let id = server.connect();
    server.receive(id, &redis::cmd("SUBSCRIBE").arg("news").get_packed_command(), NOW);
    assert_eq!(server.execute(&["PUBLISH", "news", ""], NOW), Reply::Integer(1));
    server.disconnect(id);
    assert_eq!(server.execute(&["PUBLISH", "news", ""], NOW), Reply::Integer(0));
}

#[test]
fn each_script_has_a_title_of_its_own() {
    let mut server = Server::new();
    let id = server.connect();
    for text in SCRIPTS.values() {
        server.receive(id, &redis::cmd("SCRIPT").arg("LOAD").arg(text).get_packed_command(), NOW);
    }
    assert!(server.take_output().iter().all(|(_, reply)| reply.starts_with(b"$40\r\n")));
    let commands = server.take_commands();
    let titles: BTreeSet<_> = commands.iter().map(|(_, words)| words[2].as_str()).collect();
    assert!(titles.contains("<LEAVE>"), "{titles:#?}");
    assert_eq!(titles.len(), commands.len(), "{titles:#?}");
}

#[test]
fn probe_of_permissions_finds_none_missing() {
    let reply = Server::new().execute(&["EVAL", &SCRIPTS["PERMISSIONS"], "1", "key", "key"], NOW);
    let all_is_well = vec![Reply::Integer(0), Reply::Array(Vec::new()), Reply::Integer(1)];
    assert_eq!(reply, Reply::Array(all_is_well));
}

#[test]
fn rewritten_script_keeps_its_hash() {
    let mut server = Server::new();
    server.rewrite_scripts(|text| Some(text.replace('1', "2")));
    server.execute(&["SCRIPT", "LOAD", "return 1"], NOW);
    let call = ["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"];
    assert_eq!(server.execute(&call, NOW), Reply::Integer(2));
    assert_eq!(Vec::from_iter(server.scripts_run()), ["return 1"]);

    server.flush_scripts();
    assert!(matches!(server.execute(&call, NOW), Reply::Error(it) if it.starts_with("NOSCRIPT")));
}

#[test]
fn stopped_script_keeps_its_earlier_writes() {
    let mut server = Server::new();
    let script = "redis.call('INCR', 'a') redis.pcall('INCR', 'b') return redis.call('INCR', 'c')";
    server.stop_next_script(2);
    assert!(matches!(server.execute(&["EVAL", script, "0"], NOW), Reply::Error(_)));
    assert_eq!(Vec::from_iter(server.keys(NOW)), ["a"]);
    assert_eq!(server.calls_of_last_script().len(), 3);
    assert_eq!(server.execute(&["EVAL", script, "0"], NOW), Reply::Integer(1));
}

#[test]
#[should_panic = "does not know LPUSH"]
fn script_cannot_hide_an_unknown_command() {
    Server::new().execute(&["EVAL", "pcall(redis.pcall, 'LPUSH', 'a', 'b')", "0"], NOW);
}

const NOW: Duration = Duration::from_hours(500000);
