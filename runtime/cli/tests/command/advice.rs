//! Errors name the command's flags and the URL's parameters, never a setting of the library.

use testkit::{PostgresServer, free_port};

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
