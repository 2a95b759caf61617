//! `watch`, as it looks on a terminal of 80 columns.

use std::process::Command;
use std::time::Duration;

use distlock::{LockClient, LockKey};

use crate::kit::{Place, Running, until};
use crate::terminal::Terminal;

const DOWN: &str = "\x1b[B";

#[test]
fn watch_shows_who_waits_and_ends_a_hold() {
    let place = Place::alone();
    let mut holder = Running::start(&mut place.run("", "echo > up; exec sleep 99"));
    place.wait_for("up");
    let next = Running::start(&mut place.run("", "echo > next; exec sleep 99"));
    until("it waits", || place.is_waited_for());
    let terminal = Terminal::open(&place);
    terminal.enter("stty -g > before; distlock watch; stty -g > after; echo code $?");
    terminal.wait_for("1 held, 1 waiting");
    let (held_by, waits) = (format!(":{}\n", holder.0.id()), format!(":{}", next.0.id()));
    terminal.wait_for(&held_by);
    terminal.press(DOWN);
    terminal.wait_for("waiting: ");
    assert!(terminal.text().contains(&waits), "{}", terminal.text());

    terminal.press("x");
    terminal.wait_for("y / n");
    terminal.press("n");
    terminal.wait_for("nothing was changed");
    assert!(holder.0.try_wait().unwrap().is_none());
    terminal.press("x");
    terminal.wait_for("y / n");
    terminal.press("y");
    terminal.wait_for("taken from");
    assert_eq!(holder.code(), 123);
    place.wait_for("next");
    terminal.wait_for("1 held, 0 waiting");
    assert!(terminal.text().contains(&waits), "{}", terminal.text());

    terminal.press("q");
    terminal.wait_for("code 0");
    assert!(!terminal.text().contains("HELD BY"), "the screen is as before");
    assert_eq!(place.read("before"), place.read("after"));
}

#[test]
fn questions_of_watch_and_unlock_warn_that_a_later_caller_may_hold_the_lock() {
    let place = Place::alone();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let locks = testkit::patient(place.server.url()).wait(Duration::from_mins(10));
    let locks = runtime.block_on(locks.connect()).unwrap();
    let _held = runtime.block_on(locks.lock(LockKey::literal("a")).acquire()).unwrap();
    let (watch, unlock) = (Terminal::open(&place), Terminal::open(&place));
    watch.enter("distlock watch");
    watch.wait_for("1 held");

    watch.press(&format!("{DOWN}x"));
    unlock.enter("distlock unlock a");

    watch.wait_for("A later caller of that process may hold it by now.");
    unlock.wait_for("A later caller of that process may hold it by now.");
}

#[test]
fn independent_tasks_that_wait_for_each_others_keys_are_no_deadlock() {
    let place = Place::alone();
    let terminal = Terminal::open(&place);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let named =
        |name: &str| LockClient::builder().url(place.server.url()).instance(name).build().unwrap();
    let (one, other) = (named("web-1:5"), named("web-2:7"));
    let ask = |client: &LockClient, key: &str| {
        client.lock(LockKey::verbatim(key.to_owned())).wait(Duration::from_secs(100)).acquire()
    };
    let _held = runtime
        .block_on(async { (ask(&one, "a").await.unwrap(), ask(&other, "b").await.unwrap()) });
    let _waiting = (runtime.spawn(ask(&one, "b")), runtime.spawn(ask(&other, "a")));
    terminal.enter("distlock watch");
    // The waiters run meanwhile.
    let seen = runtime.spawn_blocking(move || {
        terminal.wait_for("2 held, 2 waiting");
        // On a busy machine, a holder may count as silent for a moment.
        until("both locks are shown as merely waited for", || {
            let shown = terminal.text();
            is_merely_waited_for(&shown, "a") && is_merely_waited_for(&shown, "b")
        });
    });
    runtime.block_on(seen).unwrap();
}

/// Whether the row of `key` shows one waiter, and no problem other than the length of the wait.
fn is_merely_waited_for(screen: &str, key: &str) -> bool {
    screen.lines().any(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [shown, "held", "1", ..] | [shown, "LONG", "WAIT", "1", ..] => shown == key,
        _ => false,
    })
}

#[test]
fn watch_finds_a_holder_that_is_dead() {
    let place = Place::alone();
    let terminal = Terminal::open(&place);
    terminal.enter("distlock watch");
    terminal.wait_for("0 held");
    let owner = "web-9:1/0123456789abcdef0123456789abcdef";
    let port = place.server.port().to_string();
    let mut command = Command::new("redis-cli");
    command.args(["-p", &port, "SET", "stuck", owner, "PX", "12000"]);
    assert!(command.status().unwrap().success());
    terminal.wait_for("NOT RENEWED");
    terminal.wait_for("web-9:1 does not renew");
    terminal.wait_for("0 held");
    place.server.kill();
    terminal.wait_for("STALE for");
    terminal.wait_for("lock store unavailable");
}
