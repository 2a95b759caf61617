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

/// The statements of one of the page's SQL blocks. They are counted after the one that adds the column.
pub(crate) fn printed(block: usize) -> Vec<String> {
    let text = &pages::blocks(pages::FENCING, "sql")[block + 1];
    let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("--")).collect();
    lines.join(" ").split_terminator(';').map(str::to_owned).collect()
}

/// Plays three holders with the page's SQL block of this number. `run` returns the first value.
fn check(block: usize, run: impl Fn(&str) -> Option<String>) {
    let statements = printed(block);
    let (write, stamp_and_read) = statements.split_last().unwrap();
    let run_with = |statement: &str, token: &str| {
        run(&statement.replace(":token", token).replace(":sku_id", "7").replace(":items", "0"))
    };
    let read = |token| stamp_and_read.iter().fold(None, |_, statement| run_with(statement, token));
    let items = || run("SELECT items FROM stock").unwrap();
    run("CREATE TABLE stock (sku_id bigint PRIMARY KEY, items bigint, fence bigint)");

    assert_eq!(read("5").unwrap(), "0", "the stamp makes the row");
    assert_eq!(read("4"), None, "and the new row has the token");
    run("UPDATE stock SET items = 1");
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
    run(&printed(2)[0]);
    run_with(write, "30");
    assert_eq!(read("2").unwrap(), "1", "after the reset only the new tokens count");
    run_with(write, "2");
    assert_eq!(items(), "0");
}
