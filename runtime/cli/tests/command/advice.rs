//! Errors name the command's flags and the URL's parameters, never a setting of the library.

use std::time::Duration;

use distlock::{LockError, LockKey};
use testkit::scripts::{ISSUE_TOKEN, call_of};
use testkit::{Imitation, PostgresServer, Proxy, RedisServer, eventually, free_port, patient};

use crate::kit::{Place, output, text};

/// What the command prints for `words` on the store at `url`. It must fail.
#[track_caller]
fn error(url: &str, words: &str) -> String {
    let output = output(Place::shared().distlock(words).env("DISTLOCK_URL", url));
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(!output.status.success(), "{words}: {said}");
    for name in ["`wait`", "min_hold", "min_replicas", "max_holders", "LockClient", "builder"] {
        assert!(!said.contains(name) || words.contains(name), "{words}: {said}");
    }
    said
}

#[test]
fn unreachable_store_advises_a_longer_wait_only_if_one_was_given() {
    let redis = &format!("redis://127.0.0.1:{}", free_port());
    std::thread::scope(|scope| {
        for words in
            ["run -n K true", "ls", "inspect K", "unlock -y K", "watch", "migrate", "doctor --json"]
        {
            scope.spawn(move || {
                let said = error(redis, words);
                assert!(said.contains("refused") && !said.contains("raise"), "{words}: {said}");
            });
        }
    });
    let said = error(redis, "run -w 2 K true");
    assert!(said.ends_with("if connecting needs more time, raise --wait\n"), "{said}");
}

#[test]
fn refused_run_names_its_flags() {
    let place = Place::alone();
    place.server.run::<()>(&["SET", "busy", "another holder", "EX", "600"]);
    let (redis, file) = (place.server.url(), format!("file://{}", place.folder.path().display()));
    let redisson = format!("redisson+{redis}");
    for (url, words, advice) in [
        (&redis, "-w 3 busy", "raise --wait"),
        (&redis, "-w 3 --min-hold 1h busy", "with --min-hold"),
        (&redis, "-n --min-replicas 1 K", "--min-replicas asks"),
        (&redis, "--max-holders 0 K", "--max-holders is 0"),
        (&redis, "--max-holders 4000000000 K", "--max-holders is 4"),
        (&file, "--min-replicas 1 K", "--min-replicas: "),
        (&file, "--min-hold 1h K", "--min-hold is not supported"),
        (&redisson, "--shared K", "a URL without redisson+"),
    ] {
        let said = error(url, &format!("run {words} true"));
        assert!(said.contains(advice), "{words}: {said}");
    }
}

#[test]
fn denied_wait_command_names_the_flag_that_needs_it() {
    let server = RedisServer::start();
    server.run::<()>(&["ACL", "SETUSER", "default", "-wait"]);

    let said = error(&server.url(), "run --min-replicas 1 K true");

    assert!(said.contains("--min-replicas needs the command WAIT"), "{said}");
}

/// What the command prints for an error of the library that only a store with longer timeouts than the
/// command's produces reliably. A server passes the error's text to the command, as its own error.
fn reworded(of_library: &LockError) -> String {
    let (server, reply) = (RedisServer::shared(), format!("-ERR {of_library}"));
    let imitation = Imitation::of_requests(server.address(), move |words| {
        (words[0] == "SCAN").then(|| reply.clone())
    });
    error(&imitation.url(), "ls")
}

#[tokio::test]
async fn lease_that_is_too_short_for_the_round_trip_names_its_flag() {
    let (server, lease) = (RedisServer::start(), Duration::from_secs(8));
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    proxy.delay_replies(lease / 2 + Duration::from_millis(100));

    let too_slow =
        locks.lock(LockKey::literal("job")).lease(lease).try_acquire().await.unwrap_err();

    let said = reworded(&too_slow);
    assert!(said.contains("use a longer --lease"), "{said}");
}

#[tokio::test]
async fn lock_that_was_busy_for_most_of_the_wait_names_no_setting() {
    let (server, wait) = (RedisServer::start(), Duration::from_secs(8));
    let proxy = Proxy::start(server.address());
    let locks = patient(proxy.url()).wait(LONG).connect().await.unwrap();
    let held = locks.lock(LockKey::literal("job")).acquire().await.unwrap();
    let call = tokio::spawn(locks.lock(LockKey::literal("job")).fencing().wait(wait).acquire());
    eventually("the call waits", LONG, async || !locks.held().waiting().is_empty()).await;
    // The call gets the lock in the second half of its wait, but never gets its token.
    let _unanswered = proxy.hold_next_request(&call_of(ISSUE_TOKEN));
    tokio::time::sleep(wait / 2 + Duration::from_millis(100)).await;
    drop(held);

    let timed_out = call.await.unwrap().unwrap_err();

    let said = reworded(&timed_out);
    assert!(said.contains("busy for most of the wait"), "{said}");
}

#[test]
fn missing_tables_on_postgres_name_the_subcommand() {
    let server = PostgresServer::start();
    for words in ["run -n K true", "ls", "doctor --json"] {
        let said = error(&server.url("postgres"), words);
        assert!(said.contains("distlock migrate"), "{words}: {said}");
    }
}

#[test]
fn key_that_reads_like_advice_is_printed_as_it_is() {
    let (place, key) = (Place::alone(), r#"a\" min_hold is \"#);
    place.server.run::<()>(&["RPUSH", key, "no lock"]);

    let said = text(&output(place.distlock("run -n").args([key, "true"])).stderr);

    assert!(said.contains(&format!("{key:?}")), "{said}");
}

#[test]
fn program_that_reads_like_advice_is_printed_as_it_is() {
    let said = text(&output(Place::shared().distlock("run K").arg("min_hold is x")).stderr);

    assert!(said.contains("cannot run min_hold is x"), "{said}");
}

#[test]
fn format_of_redisson_is_named_by_its_prefix() {
    let said = error("redisson+file:///nowhere/locks", "ls");

    assert!(said.contains("redisson+ is for one Redis server"), "{said}");
}

#[test]
fn unknown_scheme_lists_unix_sockets() {
    assert!(error("socket://host", "ls").contains("unix:///"));
}

const LONG: Duration = Duration::from_mins(1);
