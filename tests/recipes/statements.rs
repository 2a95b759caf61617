//! The statements of the page on fencing tokens, on both kinds of database.

use testkit::{MariadbServer, PostgresServer, mysql_query, postgres_query, try_postgres_query};
use tokio_postgres::NoTls;
use tokio_postgres::error::SqlState;

use crate::pages;

#[test]
fn postgres_takes_the_write_of_the_last_stamp_only() {
    let server = PostgresServer::start();
    let run = |statement: &str| {
        let rows = postgres_query(&server.url("postgres"), statement);
        rows.first().map(|row| row.get(0).unwrap().to_owned())
    };
    check(&add_column(), printed(0), printed(1), &run, || server.restart());
}

#[test]
fn mysql_takes_the_write_of_the_last_stamp_only() {
    let server = MariadbServer::start();
    mysql_query(&server.url("mysql"), "CREATE DATABASE statements");
    let run = |statement: &str| mysql_query(&server.url("statements"), statement).pop()?.remove(0);
    check(&printed(2).join(";"), printed(3), Vec::new(), &run, || server.restart());
}

#[tokio::test]
async fn adding_the_column_gives_up_behind_an_open_transaction() {
    let server = PostgresServer::shared();
    postgres_query(&server.url("postgres"), "CREATE DATABASE statements");
    let url = server.url("statements");
    postgres_query(&url, CREATE_STOCK);
    let (reader, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
    tokio::spawn(connection);
    reader.batch_execute("BEGIN; SELECT FROM stock").await.unwrap();

    let add_column = add_column();
    let outcome = try_postgres_query(&url, &format!("SET statement_timeout = '20s'; {add_column}"));

    assert_eq!(outcome.unwrap_err().code(), Some(&SqlState::LOCK_NOT_AVAILABLE));
}

/// The SQL block that adds the columns on PostgreSQL.
pub(crate) fn add_column() -> String {
    pages::blocks(pages::FENCING, "sql").remove(ADD_COLUMN)
}

/// The statements of one of the page's SQL blocks. They are counted without that of [`add_column`].
pub(crate) fn printed(block: usize) -> Vec<String> {
    let mut blocks = pages::blocks(pages::FENCING, "sql");
    blocks.remove(ADD_COLUMN);
    let text = &blocks[block];
    let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("--")).collect();
    lines.join(" ").split_terminator(';').map(str::to_owned).collect()
}

/// Runs SQL, and returns the first value.
type Run<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Tries the statements as they are, and then with `if_rows_exist` in place of their upsert.
fn check(
    add_column: &str,
    mut statements: Vec<String>,
    if_rows_exist: Vec<String>,
    run: Run<'_>,
    restart: impl Fn(),
) {
    run(CREATE_STOCK);
    run("INSERT INTO stock VALUES (8, 100)");
    run(add_column);
    play_holders(&statements, run);

    run("DELETE FROM stock WHERE sku_id = 7");
    run("ALTER TABLE stock ADD name varchar(20) NOT NULL DEFAULT 'tea'");
    run("ALTER TABLE stock ALTER name DROP DEFAULT");
    // The page says to list such a column in the upsert.
    statements[0] =
        statements[0].replace("(sku_id, ", "(name, sku_id, ").replace("VALUES (", "VALUES ('', ");
    play_holders(&statements, run);

    run("DELETE FROM stock WHERE sku_id = 7");
    statements.splice(..1, if_rows_exist);
    assert_eq!(run(&bind(&statements[0], "1")), None);
    assert_eq!(run("SELECT count(*) FROM stock").unwrap(), "1", "this stamp makes no row");
    run("INSERT INTO stock (sku_id, items, name) VALUES (7, 0, 'coffee')");
    play_holders(&statements, run);

    restart();
    assert_eq!(run("SELECT fence FROM stock WHERE name = 'coffee'").unwrap(), "2");
    assert_eq!(run("SELECT items FROM stock WHERE name = 'tea'").unwrap(), "100");
}

/// Plays several holders of SKU 7, whose row is missing or has no items.
fn play_holders(statements: &[String], run: Run<'_>) {
    let (write, stamp_and_read) = statements.split_last().unwrap();
    let run_with = |statement: &str, token: &str| run(&bind(statement, token));
    let read = |token| stamp_and_read.iter().fold(None, |_, statement| run_with(statement, token));
    let items = || run("SELECT items FROM stock WHERE sku_id = 7").unwrap();

    assert_eq!(read("5").unwrap(), "0", "the row exists after the stamp");
    assert_eq!(read("4"), None, "and it has the token");
    run("UPDATE stock SET items = 1 WHERE sku_id = 7");
    assert_eq!(read("10").unwrap(), "1");
    assert_eq!(read("30").unwrap(), "1");
    assert_eq!(read("30").unwrap(), "1", "a stamp that changes nothing still reads");
    assert_eq!(read("20"), None, "a holder that was overtaken before its stamp");
    let as_other = |statement: &String| run_with(&statement.replace(":owner", "'other'"), "30");
    assert_eq!(statements.iter().find_map(as_other), None, "another owner with the same token");
    assert_eq!(items(), "1", "and its write is refused too");
    run_with(write, "10");
    assert_eq!(items(), "1", "the earlier holder writes first, and is refused");
    run_with(write, "30");
    assert_eq!(items(), "0");

    run("UPDATE stock SET items = 1 WHERE sku_id = 7");
    assert_eq!(read("2"), None, "the tokens have gone back");
    run(&printed(4)[0]);
    run_with(write, "30");
    assert_eq!(read("2").unwrap(), "1", "after the reset only the new tokens count");
    run_with(write, "2");
    assert_eq!(items(), "0");
}

/// All tokens get one owner, as when a lock is handed over within a process.
fn bind(statement: &str, token: &str) -> String {
    let statement = statement.replace(":owner", "'web-1'");
    statement.replace(":token", token).replace(":sku_id", "7").replace(":items", "0")
}

const ADD_COLUMN: usize = 2;
const CREATE_STOCK: &str = "CREATE TABLE stock (sku_id bigint PRIMARY KEY, items bigint NOT NULL)";
