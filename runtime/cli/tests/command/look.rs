//! `ls`, `inspect` and `unlock`: any key, any owner, one row each.

use std::fs;

use crate::kit::{Place, Running, code, output, text, until};

/// Keys that would clear the screen, end the row or take more columns than characters.
const STRANGE: [&str; 4] = ["a\x1b[2Jb", "line\nbreak", "锁:<7>", "-n \"x\" \\ '"];

#[test]
fn strange_keys_have_a_row_each_and_come_back_unchanged() {
    let place = Place::shared();
    for (number, name) in STRANGE.into_iter().enumerate() {
        let key = format!("{}:{name}", place.key);
        let up = format!("up{number}");
        let mut command = place.distlock("run");
        command.args([&key, "--", "sh", "-c", &format!("echo > {up}; exec sleep 99")]);
        let mut run = Running::start(&mut command);
        place.wait_for(&up);

        let list = text(&output(&mut place.distlock("ls K:")).stdout);
        assert_eq!(list.lines().count(), 2, "{list:?}");
        assert!(!list.contains(['\x1b', '\r']), "{list:?}");
        let list = text(&output(&mut place.distlock("ls --json K:")).stdout);
        let holder: serde_json::Value = serde_json::from_str(&list).unwrap();
        assert_eq!(holder["key"], key);
        assert_eq!(holder["process"], run.0.id());

        let given = holder["key"].as_str().unwrap();
        let shown = text(&output(place.distlock("inspect --").arg(given)).stdout);
        assert_eq!(shown.lines().count(), 3, "{shown:?}");
        assert!(!shown.contains(['\x1b', '\r']), "{shown:?}");
        let late = output(place.distlock("run -w 0").args([given, "--", "true"]));
        assert_eq!(text(&late.stderr).lines().count(), 1, "{late:?}");

        let unlocked = output(place.distlock("unlock --yes --").arg(given));
        assert_eq!(unlocked.status.code(), Some(0), "{unlocked:?}");
        assert!(!text(&unlocked.stderr).contains(['\x1b', '\r']), "{unlocked:?}");
        assert_eq!(run.code(), 123);
    }
}

#[test]
fn unlock_asks_first_and_serves_the_queue() {
    let place = Place::shared();
    let mut holder = Running::start(&mut place.run("", "echo > up; exec sleep 99"));
    place.wait_for("up");
    let mut next = Running::start(&mut place.run("", "echo > next"));
    until("it waits", || place.is_waited_for());
    // Without a terminal, the unlock cannot be confirmed.
    assert_eq!(code(&mut place.distlock("unlock K")), 125);
    assert_eq!(code(&mut place.distlock("unlock --yes --owner somebody:1 K")), 1);
    assert!(holder.0.try_wait().unwrap().is_none() && place.read("next").is_empty());
    let owner = format!(
        "unlock --yes --owner {}:{} K",
        rustix::system::uname().nodename().to_str().unwrap(),
        holder.0.id()
    );
    assert_eq!(code(&mut place.distlock(&owner)), 0);
    assert_eq!((holder.code(), next.code()), (123, 0));
    // Unlocking a free lock succeeds.
    assert_eq!(code(&mut place.distlock("unlock --yes K")), 0);
}

#[test]
fn inspect_says_who_waits() {
    let place = Place::shared();
    let mut holder = Running::start(
        &mut place.run("--shared", "echo > up; while [ ! -e end ]; do sleep 0.02; done"),
    );
    place.wait_for("up");
    let mut next = Running::start(&mut place.run("", "true"));
    until("it waits", || place.is_waited_for());
    let shown = text(&output(&mut place.distlock("inspect K")).stdout);
    let (holds, waits) =
        (format!(":{}, shared, ", holder.0.id()), format!(":{}, exclusive", next.0.id()));
    assert!(shown.contains(&holds) && shown.contains(&waits), "{shown}");
    fs::write(place.folder.path().join("end"), "").unwrap();
    assert_eq!((holder.code(), next.code()), (0, 0));
}
