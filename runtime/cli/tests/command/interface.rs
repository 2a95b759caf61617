//! What scripts rely on: the command's features, options, exit codes, status words, variables and the
//! fields of its JSON. Changing one of them is a break, which needs an upgrade step in the changelog.

use std::fs;

use serde_json::Value;

use crate::kit::{Place, Running, code, output, text, until};

// Does not compile if one of the features is gone.
#[deny(unexpected_cfgs)]
const _: bool = cfg!(all(
    feature = "cluster",
    feature = "etcd",
    feature = "mysql",
    feature = "sentinel",
    feature = "tls",
    feature = "zookeeper",
));

#[test]
fn every_option_is_understood() {
    let place = Place::shared();
    for words in [
        "run K -- true",
        "run -n -E 0 K -- true",
        "run --nonblock --conflict-exit-code 7 K -- true",
        "run -w 60 K -- true",
        "run --wait 1m30s --lease 30s --status status K -- true",
        "run --shared K -- true",
        "run --max-holders 3 K -- true",
        "run --min-hold 1h K:hourly -- true",
        "ls",
        "ls --json K",
        "inspect K",
        "inspect --json K",
        "unlock -y K",
        "unlock --yes --owner web K",
        "migrate",
        "completions bash",
        "completions elvish",
        "completions fish",
        "completions powershell",
        "completions zsh",
        "man",
        "man .",
        // It needs a terminal. The help comes only if the words before it are understood.
        "watch K --help",
        "help run",
        "-h",
        "-V",
        "--version",
    ] {
        let said = output(&mut place.distlock(words));
        assert_eq!(said.status.code(), Some(0), "{words}: {}", text(&said.stderr));
    }
}

#[test]
fn url_comes_from_each_source() {
    let place = Place::shared();
    fs::write(place.folder.path().join("url"), place.server.url()).unwrap();
    for script in [
        "distlock --url-file url inspect $K",
        "distlock inspect --url-file url $K",
        "DISTLOCK_URL_FILE=url distlock inspect $K",
    ] {
        assert_eq!(code(place.shell(script).env_remove("DISTLOCK_URL")), 0, "{script}");
    }
}

#[test]
fn each_outcome_has_its_code_and_its_word() {
    let place = Place::shared();
    let assert_ends = |script: &str, with: i32, word: &str| {
        let script = script.replace("RUN", "distlock run --status status");
        assert_eq!((code(&mut place.shell(&script)), place.read("status").trim()), (with, word));
    };
    assert_ends("RUN $K -- sh -c 'exit 3'", 3, "exited 3");
    assert_ends("RUN $K -- sh -c 'kill -KILL $$'; exit $?", 137, "killed 9");
    assert_ends("RUN $K -- /dev/null", 126, "not-executable");
    assert_ends("RUN $K -- no-such-command", 127, "not-found");
    assert_ends("RUN $K -- distlock unlock --yes $K", 123, "lost");
    // A key of another type is no lock.
    place.server.run::<()>(&["RPUSH", &format!("{}:list", place.key), "value"]);
    assert_ends("RUN -n $K:list -- true", 125, "failed");

    let _holder = hold(&place, "");
    assert_ends("RUN -n $K -- true", 124, "busy");
    assert_ends("RUN -n -E 7 $K -- true", 7, "busy");
    assert_eq!(code(&mut place.distlock("unlock --yes --owner nobody K")), 1);
    assert_eq!(code(&mut place.distlock("run --no-such-option K -- true")), 125);

    let mut waiter = Running::start(&mut place.run("--status status", "true"));
    until("it waits", || place.is_waited_for());
    waiter.signal(rustix::process::Signal::TERM);
    until("it ends", || waiter.0.try_wait().unwrap().is_some());
    assert_eq!(place.read("status").trim(), "interrupted 15");
}

#[test]
fn command_gets_its_variables() {
    let place = Place::shared();
    let script =
        r#"[ "$DISTLOCK_KEY" = "$K" ] && [ "$DISTLOCK_OWNER" ] && [ "$DISTLOCK_TOKEN" -gt 0 ]"#;
    assert_eq!(code(&mut place.run("", script)), 0);
}

#[test]
fn json_has_its_fields() {
    let place = Place::alone();
    let _holder = hold(&place, "--max-holders 3");
    let _waiter = Running::start(&mut place.run("", "true"));
    until("it waits", || place.is_waited_for());
    let first_line = |words: &str| -> Value {
        let said = text(&output(&mut place.distlock(words)).stdout);
        serde_json::from_str(said.lines().next().expect(words)).unwrap()
    };

    let status = first_line("inspect --json K");
    assert_eq!((&status["key"], &status["waiting_total"]), (&place.key.as_str().into(), &1.into()));
    let (listed, holder, waiter) =
        (first_line("ls --json"), &status["holders"][0], &status["waiting"][0]);
    for (owner, max_holders) in [(&listed, 3), (holder, 3), (waiter, 1)] {
        assert!(
            ["owner", "instance", "host"].iter().all(|name| owner[name].is_string()),
            "{owner}"
        );
        assert!(owner["process"].is_u64() && owner["max_holders"] == max_holders, "{owner}");
    }
    for holder in [&listed, holder] {
        assert!(holder["key"] == place.key && holder["remaining_ms"].is_u64(), "{holder}");
    }

    let finding = first_line("doctor --json");
    assert!(finding["what"].is_string() && finding["text"].is_string(), "{finding}");
    assert!(["ok", "note", "wrong"].iter().any(|state| finding["state"] == *state), "{finding}");
    assert!(finding.get("mend").is_some(), "{finding}");
}

#[test]
fn options_of_flock_are_understood() {
    let place = Place::shared();
    for words in [
        "run K true",
        "run K -c true",
        "run K --command true",
        "run -s K true",
        "run -x K true",
        "run -e K true",
        "run --exclusive K true",
        "run --nb K true",
        "run --nonblocking K true",
        "run --timeout 60 K true",
        "ls --observe 10ms K",
        "inspect --observe 10ms K",
    ] {
        let said = output(&mut place.distlock(words));
        assert_eq!(said.status.code(), Some(0), "{words}: {}", text(&said.stderr));
    }
}

#[test]
fn outcomes_of_flocks_options_and_of_views_have_their_codes() {
    let place = Place::shared();
    assert_eq!(code(&mut place.shell("distlock run $K -c 'true | exit 3'")), 3);
    assert_eq!(code(&mut place.distlock("run -s -x K true")), 125);
    assert_eq!(code(&mut place.distlock("run -- true true")), 125);

    let _holder = hold(&place, "");
    assert_eq!(code(&mut place.distlock("run --nb K true")), 124);
    assert_eq!(code(&mut place.distlock("ls K")), 0);
    assert_eq!(code(&mut place.distlock("inspect K")), 0);
}

#[test]
fn url_file_may_be_one_for_a_shell_or_a_pipe() {
    let place = Place::shared();
    let lines = format!("# Locks\nOTHER=1\nexport DISTLOCK_URL='{}'\n", place.server.url());
    fs::write(place.folder.path().join("url"), lines).unwrap();
    for script in [
        "distlock --url-file url inspect $K",
        "cat url | distlock --url-file /dev/stdin inspect $K",
    ] {
        assert_eq!(code(place.shell(script).env_remove("DISTLOCK_URL")), 0, "{script}");
    }
}

#[test]
fn json_has_the_states_of_locks() {
    let place = Place::alone();
    let _holder = hold(&place, "");
    let _waiter = Running::start(&mut place.run("", "true"));
    until("it waits", || place.is_waited_for());
    let ask = |words: &str| -> Value {
        serde_json::from_slice(&output(&mut place.distlock(words)).stdout).expect(words)
    };
    let assert_has = |value: &Value, fields: &str| {
        assert!(fields.split(' ').all(|name| value.get(name).is_some()), "{fields}: {value}");
    };

    let (status, listed) = (ask("inspect --json K"), ask("ls --json j?b:*"));
    for lock in [&status, &listed] {
        assert!(lock["state"].is_string() && lock["problem"].is_boolean(), "{lock}");
        assert!(lock["callers"].is_u64() && lock["callers_exact"].is_boolean(), "{lock}");
        assert_has(lock, "name waited_ms");
    }
    assert_has(&listed, "lock_state age_ms");
    assert_has(&status["holders"][0], "state age_ms");
    assert_has(&status["waiters"][0], "instance stands_by callers callers_exact waited_ms");
}

#[test]
fn json_has_the_counts_of_holders() {
    let place = Place::alone();
    let _holder = hold(&place, "");
    let ask = |words: &str| -> Value {
        serde_json::from_slice(&output(&mut place.distlock(words)).stdout).expect(words)
    };

    let (status, listed) = (ask("inspect --json K"), ask("ls --json K"));
    for lock in [&status, &listed] {
        assert!(lock["holder_count"] == 1 && lock["holder_count_exact"] == true, "{lock}");
        assert!(lock.get("timing_out_ms").is_some(), "{lock}");
    }
    for holder in [&status["holders"][0], &listed] {
        assert!(holder["judged"].is_boolean() && holder["leader"] == false, "{holder}");
    }
}

#[test]
fn too_few_replicas_are_a_failure() {
    let place = Place::alone();
    assert_eq!(code(&mut place.distlock("run --min-replicas 0 K true")), 0);
    assert_eq!(code(&mut place.distlock("run -n --min-replicas 1 K true")), 125);
}

fn hold(place: &Place, options: &str) -> Running {
    let holder = Running::start(&mut place.run(options, "echo > held; sleep 600"));
    place.wait_for("held");
    holder
}
