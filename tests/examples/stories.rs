//! The examples that tell a story and end. Each says by its exit code whether the lock held.

use std::process::Command;

use testkit::{PostgresServer, RedisServer, example, postgres_query};

#[test]
fn basics_prints_what_its_docs_show() {
    let said = told(&mut example("basics"));

    let docs = include_str!("../../examples/basics.rs").replace("//! ", "");
    assert_eq!(said, testkit::code_block_with(&docs, "separate keys"));
}

#[test]
fn oversell_sells_what_it_has_on_redis() {
    let said = told(example("oversell").env("REDIS_URL", RedisServer::shared().url()));

    assert!(said.contains("the Redis server at REDIS_URL"), "{said}");
    assert!(said.ends_with("with lock: sold 100 of 100\n"), "{said}");
}

#[test]
fn oversell_needs_no_server() {
    let said = told(example("oversell").env_remove("REDIS_URL"));

    assert!(said.ends_with("with lock: sold 100 of 100\n"), "{said}");
}

/// This is what the example does by default on macOS and Windows.
#[test]
fn oversell_sells_what_it_has_with_threads() {
    let said = told(example("oversell").arg("memory:"));

    assert!(said.contains("threads that share one MemoryStore"), "{said}");
    assert!(said.ends_with("with lock: sold 100 of 100\n"), "{said}");
}

#[test]
fn skip_if_busy_skips_nothing_else() {
    let said = told(&mut example("skip_if_busy"));

    let outcomes: Vec<_> = said.lines().filter_map(|line| line.split(": ").nth(1)).collect();
    assert_eq!(outcomes, ["sent, skipped", "InvalidKey", "Backend"], "{said}");
}

#[test]
fn fenced_store_loses_a_sale_without_tokens_and_none_with_them() {
    let server = RedisServer::start();
    let said = told(example("fenced_store").env("REDIS_URL", server.url()));

    assert!(said.contains("plain write:  sold 2 of 10, the stock says 9"), "{said}");
    assert!(said.contains("fenced write: sold 1 of 10, the stock says 9"), "{said}");
}

#[test]
fn postgres_stock_sells_what_it_has_in_each_way() {
    let server = PostgresServer::start();
    let said = told(example("postgres_stock").arg(server.url("postgres")));

    assert!(said.contains("distributed lock      200"), "{said}");
}

/// An interrupted run leaves its table behind, and a reader may have changed the columns.
#[test]
fn postgres_stock_replaces_a_table_that_has_no_holder_column() {
    let server = PostgresServer::start();
    let url = server.url("postgres");
    let left_behind = "CREATE SCHEMA distlock_example;
        CREATE TABLE distlock_example.stock (
            sku_id bigint PRIMARY KEY,
            items bigint NOT NULL,
            version bigint NOT NULL DEFAULT 0,
            fence bigint NOT NULL DEFAULT 0
        );
        INSERT INTO distlock_example.stock VALUES (7, 120, 0, 3624183512268800)";
    postgres_query(&url, left_behind);

    let said = told(example("postgres_stock").arg(&url));

    assert!(said.contains("distributed lock      200"), "{said}");
}

#[test]
fn hand_over_lets_no_request_in_between() {
    let said = told(example("hand_over").env("REDIS_URL", RedisServer::shared().url()));

    assert!(said.ends_with("finds it paid\n"), "{said}");
}

#[test]
fn prometheus_crate_gets_the_figures_of_stats() {
    let said = told(&mut example("prometheus_crate"));

    let value = |series: &str| -> f64 {
        let line = said.lines().find(|line| line.starts_with(&format!("distlock_{series}")));
        line.expect(&said).rsplit_once(' ').unwrap().1.parse().unwrap()
    };
    let counts =
        ["acquired_total", "failed_total", "lost_total", "failed_releases_total"].map(value);
    assert_eq!(counts, [3.0, 1.0, 0.0, 0.0], "{said}");
    assert!(value("wait_seconds_total") > 0.0 && value("hold_seconds_total") >= 0.1, "{said}");
}

#[test]
fn monitoring_prints_the_series_that_its_docs_show() {
    let said = told(&mut example("monitoring"));

    let docs = include_str!("../../examples/monitoring/main.rs").lines();
    let shown: Vec<_> = docs.filter_map(|line| line.strip_prefix("//! distlock_")).collect();
    assert!(!shown.is_empty());
    for line in shown {
        let (series, _value) = line.rsplit_once(' ').unwrap();
        assert!(said.contains(series), "no {series} in:\n{said}");
    }
}

#[test]
fn traces_prints_the_wait_and_the_hold_of_each_call() {
    let said = told(&mut example("traces"));

    let (spans, last_line) = said.split_once("\n\n").expect(&said);
    let names: Vec<_> = spans.lines().filter_map(|line| line.split_whitespace().nth(2)).collect();
    let (acquire, hold) = ("distlock.acquire", "distlock.hold");
    assert_eq!(names, ["order", acquire, hold, "bill", acquire, hold, acquire], "{said}");
    assert!(last_line.starts_with("jobs:nightly is still held"), "{said}");
}

#[test]
fn example_without_its_server_says_what_to_set() {
    for name in ["fenced_store", "hand_over"] {
        let output = example(name).env_remove("REDIS_URL").output().unwrap();

        assert!(!output.status.success());
        assert!(String::from_utf8_lossy(&output.stderr).contains("set REDIS_URL"), "{output:?}");
    }
}

/// What the example has printed. It must succeed.
fn told(example: &mut Command) -> String {
    let output = example.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    said
}
