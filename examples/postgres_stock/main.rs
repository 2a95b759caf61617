//! When the row itself is the best lock: four ways to sell the last item once, on PostgreSQL.
//!
//! Four processes with two tasks each sell 200 items of one article, as fast as they can. Each sale
//! takes a millisecond of work outside the database. All four ways sell exactly 200, but differ in
//! cost and in what they are good for. They are in `ways.rs`.
//!
//! ```sh
//! cargo run --features postgres --example postgres_stock -- postgres://user:password@localhost/database
//! ```
//!
//! You can also pass the URL in `DATABASE_URL`. The example creates a schema `distlock_example`,
//! replacing any schema of that name, and drops it at the end. The distributed lock uses the schema
//! `distlock` in the same database, which is not dropped. The output ends with
//!
//! ```text
//!                        sold  repeated     time   good for
//!   conditional update    200         0   1.52 s   a new value that follows from the old one
//!   version column        200       878   3.57 s   long work on a row with little contention
//!   row lock              200         0   3.60 s   short work on a row with much contention
//!   distributed lock      200         0  15.39 s   work that no transaction covers
//! ```
//!
//! These times are from two cores under other load. The exit code is 0 only if each way sold
//! exactly the initial stock.

use std::env;
use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

use distlock::LockClient;
use tokio_postgres::{Client, Config, NoTls};

use crate::instance::Instance;
use crate::ways::Strategy;

mod instance;
mod ways;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    // Instances run this same program, with an order in their environment.
    if let Some(code) = instance::carry_out() {
        return code;
    }
    let Some(url) = env::args().nth(1).or_else(|| env::var("DATABASE_URL").ok()) else {
        eprintln!("{NO_SERVER}");
        return ExitCode::from(2);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(compare(&url))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!("postgres_stock: the number of items sold does not match the initial stock");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("postgres_stock: {}", causes(&*error));
            ExitCode::FAILURE
        }
    }
}

/// Sells the stock in each way. Returns whether all of them sold the right number.
async fn compare(url: &str) -> Result<bool> {
    let database = connect(url).await?;
    LockClient::connect(url).await?.migrate().await?;
    println!(
        "{INSTANCES} processes with {TILLS} tasks each sell {ITEMS} items, with 1 ms of work in \
         each sale.\n\n  {:<20} {:>4} {:>9} {:>8}   good for",
        "", "sold", "repeated", "time"
    );
    let mut all_right = true;
    for strategy in Strategy::ALL {
        all_right &= sell_out(strategy, url, &database).await?;
    }
    database.batch_execute("DROP SCHEMA distlock_example CASCADE").await?;
    Ok(all_right)
}

/// Sells the whole stock in one way. Returns whether the sales match the initial stock.
async fn sell_out(strategy: Strategy, url: &str, database: &Client) -> Result<bool> {
    database.batch_execute(NEW_SHOP).await?;
    let article = "INSERT INTO distlock_example.stock (sku_id, items) VALUES ($1, $2)";
    database.execute(article, &[&SKU_ID, &i64::from(ITEMS)]).await?;
    let instances = (0..INSTANCES).map(|_| Instance::start(strategy, url));
    let mut instances = instances.collect::<Result<Vec<_>>>()?;
    instances.iter_mut().try_for_each(Instance::is_ready)?;

    let start = Instant::now();
    instances.iter_mut().try_for_each(Instance::go)?;
    let (mut sold, mut repeated) = (0, 0);
    for instance in instances {
        let count = instance.result()?;
        sold += count.sold;
        repeated += count.repeated;
    }
    let took = start.elapsed().as_secs_f64();
    println!(
        "  {:<20} {sold:>4} {repeated:>9} {took:>6.2} s   {}",
        strategy.name(),
        strategy.is_for()
    );

    let left = "SELECT items FROM distlock_example.stock";
    Ok(sold == ITEMS && database.query_one_scalar::<i64, _>(left, &[]).await? == 0)
}

async fn connect(url: &str) -> Result<Client> {
    let config: Config = url.parse().map_err(|error: tokio_postgres::Error| {
        let why = causes(&error);
        format!("the address needs the form postgres://user:password@host/database: {why}")
    })?;
    let connected = config.connect(NoTls).await;
    let (client, connection) =
        connected.map_err(|error| format!("cannot connect to the database: {}", causes(&error)))?;
    // The task ends when the client is dropped. Errors surface in the client's queries.
    tokio::spawn(connection);
    Ok(client)
}

/// Formats an error with its sources, which tokio-postgres leaves out of its messages.
pub(crate) fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text += &format!(": {error}");
        cause = error.source();
    }
    text
}

const INSTANCES: u32 = 4;
const ITEMS: u32 = 200;
const SKU_ID: i64 = 7;
const TILLS: usize = 2;

/// The primary key is the index that each way needs: without it, every sale would read the whole table, and keep
/// the others waiting for that long.
const NEW_SHOP: &str = "
    DROP SCHEMA IF EXISTS distlock_example CASCADE;
    CREATE SCHEMA distlock_example;
    CREATE TABLE distlock_example.stock (
        sku_id bigint PRIMARY KEY,
        items bigint NOT NULL,
        version bigint NOT NULL DEFAULT 0,
        fence bigint NOT NULL DEFAULT 0,
        holder text
    )";

const NO_SERVER: &str = "\
postgres_stock: it needs a PostgreSQL server. Give its address, here or in DATABASE_URL:

  cargo run --features postgres --example postgres_stock -- postgres://user:password@localhost/database

There is none? This one lasts as long as its terminal:

  docker run --rm -e POSTGRES_PASSWORD=secret -p 5432:5432 postgres

and has the address postgres://postgres:secret@localhost/postgres";
