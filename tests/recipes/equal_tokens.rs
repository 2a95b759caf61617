//! Two holders run the statements of the page on fencing in every interleaving, on a table that got
//! its column `holder` later. The control is a stamp without the owner.

use distlock::LockKey;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};
use testkit::{MariadbServer, PostgresServer, RedisServer, patient};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::instance::LONG;
use crate::statements::{add_column, printed};
use crate::two_primaries::split_from;

#[tokio::test]
async fn postgres_loses_no_sale_once_every_writer_stamps_its_owner() {
    let server = PostgresServer::start();
    let connect = async || {
        let url = server.url("postgres");
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await.unwrap();
        tokio::spawn(connection);
        Session::Postgres(client)
    };
    let control = POSTGRES_CONTROL.map(str::to_owned);
    check(connect, || server.restart(), &add_column(), &printed(0), &control).await;
}

#[tokio::test]
async fn mysql_loses_no_sale_with_or_without_client_found_rows() {
    let server = MariadbServer::start();
    for found_rows in [false, true] {
        let connect = async || {
            let options = OptsBuilder::from_opts(Opts::from_url(&server.url("mysql")).unwrap());
            let connection = Conn::new(options.client_found_rows(found_rows)).await.unwrap();
            let mut db = Session::Mysql(connection);
            let name = format!("shop_{found_rows}");
            db.run(&format!("CREATE DATABASE IF NOT EXISTS {name} CHARACTER SET latin1")).await;
            db.run(&format!("USE {name}")).await;
            db
        };
        let control = MYSQL_CONTROL.map(str::to_owned);
        check(&connect, || server.restart(), &printed(2).join(";"), &printed(3), &control).await;

        let unchanged = connect().await.run("UPDATE stock SET items = 100 WHERE sku_id = 8").await;
        assert_eq!(unchanged.rows, u64::from(found_rows), "the flag must have taken effect");
    }
}

async fn check(
    connect: impl AsyncFn() -> Session,
    restart: impl Fn(),
    add_columns: &str,
    recipe: &[String],
    control: &[String],
) {
    let mut db = connect().await;
    db.run(&format!(
        "CREATE TABLE stock (sku_id bigint PRIMARY KEY, items bigint NOT NULL, {FENCE})"
    ))
    .await;
    db.run("INSERT INTO stock VALUES (7, 0, 0), (8, 100, 5)").await;
    for statement in add_columns.replace(&format!("ADD {FENCE}, "), "").trim().split_terminator(';')
    {
        db.run(statement).await;
    }
    drop(db);
    restart();
    let db = &mut connect().await;

    let first = RedisServer::start();
    let second = split_from(&first);
    for format in ["", "redisson+"] {
        let stamp_on =
            async |server: &RedisServer| Stamp::of(format!("{format}{}", server.url())).await;
        let (a, b) = (stamp_on(&first).await, stamp_on(&second).await);
        assert_eq!(a.token, b.token);
        let later = stamp_on(&second).await;

        for (of_a, of_b) in
            [(recipe, recipe), (recipe, control), (control, recipe), (control, control)]
        {
            let case = format!("{format}redis: {of_a:?} beside {of_b:?}");
            assert!(!can_lose_a_sale(db, [(of_a, &a), (of_b, &later)]).await, "{case}");
            let has_control = of_a == control || of_b == control;
            assert_eq!(can_lose_a_sale(db, [(of_a, &a), (of_b, &b)]).await, has_control, "{case}");
        }
    }
    assert_eq!(db.run("SELECT items FROM stock WHERE sku_id = 8").await.value, Some(100));
}

/// Whether any interleaving leaves a stock that does not match the sales. A holder's last statement
/// is its write, and the one before that is its read.
async fn can_lose_a_sale(db: &mut Session, holders: [(&[String], &Stamp); 2]) -> bool {
    let [of_first, of_second] = holders.map(|(statements, _)| statements.len());
    let steps = of_first + of_second;
    // Each bit says which holder takes that step.
    for order in (0_usize..1 << steps).filter(|order| order.count_ones() as usize == of_second) {
        db.run("UPDATE stock SET items = 10, fence = 0, holder = NULL WHERE sku_id = 7").await;
        let mut remaining = holders.map(|(statements, _)| statements.iter());
        let (mut read, mut sold) = ([None; 2], 0);
        for holder in (0..steps).map(|step| (order >> step) & 1) {
            let statement = holders[holder].1.bind(remaining[holder].next().unwrap());
            if !statement.contains(":items") {
                read[holder] = db.run(&statement).await.value;
            } else if let Some(items) = read[holder] {
                let write = statement.replace(":items", &(items - AMOUNTS[holder]).to_string());
                sold += db.run(&write).await.rows * AMOUNTS[holder];
            }
        }
        assert_ne!(sold, 0, "both holders were refused in the order {order:b}");
        if db.run("SELECT items FROM stock WHERE sku_id = 7").await.value != Some(10 - sold) {
            return true;
        }
    }
    false
}

struct Stamp {
    token: u64,
    owner: String,
}

impl Stamp {
    /// The stamp of a new holder. All have one long name, so their owners differ only at the end.
    async fn of(url: String) -> Self {
        let locks = patient(url).instance("店".repeat(300)).wait(LONG).connect().await.unwrap();
        let guard = locks.lock(LockKey::literal("stock:lock:7")).acquire().await.unwrap();
        let token = guard.fencing_token().await.unwrap().get();
        let owner = guard.owner().to_owned();
        guard.release().await.unwrap();
        Self { token, owner }
    }

    fn bind(&self, statement: &str) -> String {
        let statement =
            statement.replace(":sku_id", "7").replace(":token", &self.token.to_string());
        statement.replace(":owner", &format!("'{}'", self.owner))
    }
}

enum Session {
    Postgres(Client),
    Mysql(Conn),
}

#[derive(Default)]
struct Reply {
    value: Option<u64>,
    /// The row count that the driver reports for a write.
    rows: u64,
}

impl Session {
    async fn run(&mut self, statement: &str) -> Reply {
        let mut reply = Reply::default();
        match self {
            Self::Postgres(client) => {
                for message in client.simple_query(statement).await.unwrap() {
                    match message {
                        SimpleQueryMessage::Row(row) => {
                            reply.value = row.get(0).map(|value| value.parse().unwrap());
                        }
                        SimpleQueryMessage::CommandComplete(rows) => reply.rows = rows,
                        _ => {}
                    }
                }
            }
            Self::Mysql(connection) => {
                reply.value = connection.query_first(statement).await.unwrap();
                reply.rows = connection.affected_rows();
            }
        }
        reply
    }
}

/// With equal amounts, MySQL could count the second write as unchanged, which would hide the fault.
const AMOUNTS: [u64; 2] = [2, 3];
const FENCE: &str = "fence bigint NOT NULL DEFAULT 0";

const POSTGRES_CONTROL: [&str; 2] = [
    "INSERT INTO stock (sku_id, items, fence) VALUES (:sku_id, 0, :token)
        ON CONFLICT (sku_id) DO UPDATE SET fence = :token WHERE stock.fence <= :token RETURNING items",
    "UPDATE stock SET items = :items WHERE sku_id = :sku_id AND fence = :token",
];
const MYSQL_CONTROL: [&str; 3] = [
    "INSERT INTO stock (sku_id, items, fence) VALUES (:sku_id, 0, :token)
        ON DUPLICATE KEY UPDATE fence = GREATEST(fence, :token)",
    "SELECT items FROM stock WHERE sku_id = :sku_id AND fence = :token",
    "UPDATE stock SET items = :items WHERE sku_id = :sku_id AND fence = :token",
];
