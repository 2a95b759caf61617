//! The statements of the page on fencing tokens, on both kinds of database.

use testkit::{MariadbServer, PostgresServer, mysql_query, postgres_query};

use crate::pages;

#[test]
fn postgres_takes_the_write_of_the_last_stamp_only() {
    let server = PostgresServer::shared();
    postgres_query(&server.url("postgres"), "CREATE DATABASE statements");
    check(0, |statement| {
        let rows = postgres_query(&server.url("statements"), statement);
        rows.first().map(|row| row.get(0).unwrap().to_owned())
    });
}

#[test]
fn mysql_takes_the_write_of_the_last_stamp_only() {
    let server = MariadbServer::start();
    mysql_query(&server.url("mysql"), "CREATE DATABASE statements");
    check(1, |statement| mysql_query(&server.url("statements"), statement).pop()?.remove(0));
}

/// Plays three holders with the page's SQL block of this number. `run` returns the first value.
fn check(block: usize, run: impl Fn(&str) -> Option<String>) {
    let printed = &pages::blocks("runtime/docs/fencing.md", "sql")[block];
    let lines: Vec<_> = printed.lines().filter(|line| !line.starts_with("--")).collect();
    let (write, stamp_and_read) = lines.split_last().unwrap();
    let run_with = |statement: &str, token: &str| {
        run(&statement.replace(":token", token).replace(":sku_id", "7").replace(":items", "0"))
    };
    let read = |token| stamp_and_read.iter().fold(None, |_, statement| run_with(statement, token));
    let items = || run("SELECT items FROM stock").unwrap();
    run("CREATE TABLE stock (sku_id bigint PRIMARY KEY, items bigint, fence bigint)");
    run("INSERT INTO stock VALUES (7, 1, 0)");

    assert_eq!(read("10").unwrap(), "1");
    assert_eq!(read("30").unwrap(), "1");
    assert_eq!(read("30").unwrap(), "1", "a stamp that changes nothing still reads");
    assert_eq!(read("20"), None, "a holder that was overtaken before its stamp");
    run_with(write, "10");
    assert_eq!(items(), "1", "the earlier holder writes first, and is refused");
    run_with(write, "30");
    assert_eq!(items(), "0");

    run("UPDATE stock SET items = 1");
    assert_eq!(read("2"), None, "the tokens have gone back");
    run(&pages::blocks("runtime/docs/fencing.md", "sql")[2]);
    run_with(write, "30");
    assert_eq!(read("2").unwrap(), "1", "after the reset only the new tokens count");
    run_with(write, "2");
    assert_eq!(items(), "0");
}
