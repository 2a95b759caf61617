//! `run --min-replicas`: the command runs only while Redis's replicas have its lock.

use testkit::RedisServer;

use crate::kit::{Place, Running, code, output, text, until};

/// Starts a replica, and waits until it acknowledges locks.
fn replica_of(place: &Place) -> RedisServer {
    place.server.run::<()>(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let replica = RedisServer::start();
    replica.run::<()>(&["REPLICAOF", "127.0.0.1", &place.server.port().to_string()]);
    let probe = output(&mut place.distlock("run -w 60s --min-replicas 1 probe -- true"));
    assert!(probe.status.success(), "{}", text(&probe.stderr));
    replica
}

#[test]
fn command_is_stopped_when_its_primary_loses_the_replica() {
    let place = Place::alone();
    let replica = replica_of(&place);
    let mut run = Running::start(&mut place.run("--min-replicas 1", "echo >begun; sleep 600"));
    place.wait_for("begun");
    assert!(replica.run::<bool>(&["EXISTS", &place.key]));

    replica.run::<()>(&["REPLICAOF", "NO", "ONE"]);

    assert_eq!(run.code(), 123);
}

#[test]
fn command_does_not_start_with_too_few_replicas() {
    let place = Place::alone();
    let _replica = replica_of(&place);
    for options in ["-n", "-w 3s", "-n -s", "--min-hold 1h", ""] {
        let script = format!("exec distlock run {options} --min-replicas 2 $K echo ran >said 2>&1");

        let code = Running::start(&mut place.shell(&script)).code();

        let said = place.read("said");
        assert_eq!(code, 125, "{options}: {said}");
        assert!(said.contains("of the 2 replicas") && !said.contains("ran\n"), "{options}: {said}");
        until("the key is free", || place.is_free());
    }
}

#[test]
fn run_with_replicas_waits_for_a_busy_lock() {
    let place = Place::alone();
    let _replica = replica_of(&place);
    let holder = Running::start(&mut place.run("", "echo >begun; sleep 600"));
    place.wait_for("begun");
    let mut waiter = Running::start(&mut place.run("--min-replicas 1", "exit 7"));
    until("the second run waits", || place.is_waited_for());

    drop(holder);

    assert_eq!(waiter.code(), 7);
}

#[test]
fn nested_run_with_replicas_enters_the_lock() {
    let place = Place::alone();
    let _replica = replica_of(&place);
    let nested = "distlock run -n --min-replicas 1 $K -c 'exit 7'";

    assert_eq!(code(&mut place.run("--min-replicas 1", nested)), 7);
}

#[test]
fn store_that_cannot_wait_for_replicas_refuses_the_option() {
    let place = Place::alone();
    place.server.run::<()>(&["ACL", "SETUSER", "default", "-wait"]);
    for (url, reason) in [
        (place.server.url(), "WAIT"),
        (format!("postgres://app@{}/shop", place.server.address()), "synchronous_standby_names"),
    ] {
        let output = output(place.run("--min-replicas 1", "echo ran").env("DISTLOCK_URL", url));

        let said = text(&output.stderr);
        assert_eq!((output.status.code(), &*text(&output.stdout)), (Some(125), ""), "{said}");
        assert!(said.contains("--min-replicas") && said.contains(reason), "{said}");
    }
}
