//! `doctor` on MariaDB and MySQL: it reports what a client cannot set for itself.

use testkit::{MariadbServer, mysql_query as query};

use crate::kit::{Place, output, text};

/// The findings of `doctor`, each as `STATE what: text`, and with its remedy.
fn examine(url: &str) -> Vec<(String, String)> {
    let output = output(Place::shared().distlock("doctor --json").env("DISTLOCK_URL", url));
    assert_eq!(text(&output.stderr), "");
    let finding = |line: &str| {
        let json: serde_json::Value = serde_json::from_str(line).unwrap();
        let [state, what, text, remedy] =
            ["state", "what", "text", "mend"].map(|field| json[field].as_str().unwrap_or_default());
        (format!("{state} {what}: {text}"), remedy.to_owned())
    };
    text(&output.stdout).lines().map(finding).collect()
}

/// The remedy of the finding that begins with `start`.
#[track_caller]
fn remedy<'a>(findings: &'a [(String, String)], start: &str) -> &'a str {
    let found = findings.iter().find(|(finding, _)| finding.starts_with(start));
    &found.unwrap_or_else(|| panic!("no {start:?} in {findings:#?}")).1
}

#[test]
fn mysql_is_examined_and_mended() {
    let server = MariadbServer::start_with(None, &["--log-bin=binlog"]);
    query(&server.url("mysql"), "CREATE DATABASE shop");
    let url = server.url("shop");
    assert!(remedy(&examine(&url), "wrong tables").starts_with("distlock migrate"));
    let migrated = output(Place::shared().distlock("migrate").env("DISTLOCK_URL", &url));
    assert!(migrated.status.success(), "{}", text(&migrated.stderr));
    query(&url, "SET GLOBAL innodb_flush_log_at_trx_commit = 2, sync_binlog = 0");
    query(
        &url,
        "SET GLOBAL binlog_format = STATEMENT; ALTER TABLE distlock_tokens ENGINE = MyISAM",
    );
    query(&url, "SET GLOBAL max_allowed_packet = 65536, read_only = 1");

    let findings = examine(&url);
    for start in ["wrong role", "wrong tables", "wrong packets", "note durability", "note binlog"] {
        query(&url, remedy(&findings, start));
    }

    let findings = examine(&url);
    for start in [
        "ok version",
        "ok role",
        "ok tables",
        "ok durability",
        "note replicas: a commit waits for no replica",
        "ok clock",
        "ok locks",
        "note messages",
    ] {
        remedy(&findings, start);
    }
    // The round trip depends on the machine's load.
    let is_wrong = |it: &str| it.starts_with("wrong") && !it.starts_with("wrong round trip");
    assert!(!findings.iter().any(|(it, _)| is_wrong(it) || it.contains("binlog")), "{findings:#?}");
}

#[test]
fn mysql_that_cannot_be_asked_is_not_skipped_in_silence() {
    let findings =
        examine(&format!("mysql://app@127.0.0.1:{}/shop?charset=utf8", testkit::free_port()));
    for start in ["note server: not checked", "note URL", "wrong connection"] {
        remedy(&findings, start);
    }
}
