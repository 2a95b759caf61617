//! A holder that slept through its lease, and the database that refuses its write.
//!
//! A process reads the stock under its lock and is frozen in the middle of that poll, for longer
//! than the lease. A second process gets the lock and sells. Then the first resumes. Nothing can
//! stop it before its next await, so it writes a value computed from stale stock. The example runs
//! twice: with a plain row, which loses the second process's sale, and with a row that each holder
//! stamps with its fencing token and its owner before it reads. The owner tells two holders apart
//! if two Redis primaries have given them the same token.
//!
//! ```sql
//! UPDATE stock SET fence = ?2, holder = ?3
//!     WHERE sku_id = ?1 AND (fence < ?2 OR (fence = ?2 AND holder = ?3)) RETURNING items;
//! UPDATE stock SET items = ?4 WHERE sku_id = ?1 AND fence = ?2 AND holder = ?3;
//! ```
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1/ cargo run --example fenced_store
//! ```
//!
//! The output ends with
//!
//! ```text
//! plain write:  sold 2 of 10, the stock says 9: a sale is lost
//! fenced write: sold 1 of 10, the stock says 9: the stale write was refused
//! ```
//!
//! and the exit code is 0 only if the fenced row refused the stale write.

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, thread};

use distlock::{FencingToken, LockClient, distributed_lock};
use rusqlite::{Connection, OptionalExtension};
#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    // The frozen process runs this same program, with an order in its environment.
    if let Some(code) = carry_out() {
        return code;
    }
    let tell = || -> Result<(RunResult, RunResult)> {
        Ok((tell_the_story(Write::Plain)?, tell_the_story(Write::Fenced)?))
    };
    match tell() {
        Ok((plain, fenced)) => {
            println!(
                "\nplain write:  sold {} of {ITEMS}, the stock says {}: a sale is lost\n\
                 fenced write: sold {} of {ITEMS}, the stock says {}: the stale write was refused",
                plain.sold, plain.items, fenced.sold, fenced.items
            );
            if fenced.stale_refused && !plain.stale_refused {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(error) => {
            eprintln!("fenced_store: {error}");
            ExitCode::FAILURE
        }
    }
}

/// How a sale is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    /// Stamps the row before the read, and writes only if the stamp is still there.
    Fenced,
    /// Writes unconditionally.
    Plain,
}

/// The result of one run.
#[derive(Debug)]
struct RunResult {
    /// The number of items left in the database.
    items: i64,
    /// How many sales were written.
    sold: u32,
    /// Whether the database refused the write of the holder that had slept.
    stale_refused: bool,
}

/// Runs the scenario with one kind of write.
fn tell_the_story(write: Write) -> Result<RunResult> {
    if !cfg!(unix) {
        return Err(
            "this example freezes a process with SIGSTOP: run it on Linux, macOS or WSL".into()
        );
    }
    let url = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, such as redis://127.0.0.1/")?;
    println!("\n{write:?} write");
    let folder = TempDir::with_prefix("fenced-store-")?;
    let file = folder.path().join("shop.sqlite");
    open(&file)?.execute_batch(&format!(
        "CREATE TABLE stock (sku_id INTEGER PRIMARY KEY, items INTEGER, fence INTEGER, holder TEXT);
         INSERT INTO stock VALUES ({SKU_ID}, {ITEMS}, 0, NULL);"
    ))?;

    let child = Command::new(env::current_exe()?)
        .env(VARIABLE, format!("{write:?} {url} {}", file.display()))
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()?;
    let mut sleeper = Sleeper(child);
    let output = sleeper.0.stdout.take().ok_or("piped")?;
    let mut lines = BufReader::new(output).lines().map_while(std::result::Result::ok);
    let mut hear = |word: &str| {
        let line = lines.find(|line| line.starts_with(word) || line.starts_with("failed"));
        let line = line.filter(|line| line.starts_with(word));
        line.ok_or_else(|| format!("the first process never said {word:?}"))
    };
    println!("  {}", hear("first:")?);
    #[cfg(unix)]
    kill_process(Pid::from_child(&sleeper.0), Signal::STOP)?;
    println!("  the first process is frozen");

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (token, sold) = runtime.block_on(async {
        let locks = LockClient::connect(&url).await?;
        let sale =
            locks.scope_default(sell(SKU_ID, &file, write, Duration::ZERO, "  second")).await?;
        locks.shutdown(Duration::from_secs(1)).await?;
        Ok::<_, Box<dyn Error>>(sale)
    })?;
    if !sold {
        return Err(format!("the write with token {token} should have been accepted").into());
    }

    #[cfg(unix)]
    kill_process(Pid::from_child(&sleeper.0), Signal::CONT)?;
    println!("  the first process wakes up");
    let answer = hear("write:")?;
    println!("  its write is {}", answer.trim_start_matches("write: "));
    let stale_refused = answer.ends_with("refused");
    let items = items(&open(&file)?)?;
    Ok(RunResult { items, sold: 1 + u32::from(!stale_refused), stale_refused })
}

/// The first process's side: carries out the order in the environment, if there is one.
fn carry_out() -> Option<ExitCode> {
    let order = env::var(VARIABLE).ok()?;
    let work = || -> Result<bool> {
        let [write, url, file] = order.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            return Err(format!(
                "{VARIABLE} is internal: the example sets it for its child processes"
            )
            .into());
        };
        let write = if write == "Plain" { Write::Plain } else { Write::Fenced };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let locks = LockClient::connect(url).await?;
            let sale = sell(SKU_ID, Path::new(file), write, WORK, "first");
            Ok(locks.scope_default(sale).await?.1)
        })
    };
    match work() {
        Ok(true) => println!("write: taken"),
        Ok(false) => println!("write: refused"),
        Err(error) => println!("failed: {error}"),
    }
    Some(ExitCode::SUCCESS)
}

/// Sells one item: reads, works for a while, writes. Says whether the database took the write.
#[distributed_lock(key = "stock:lock:<sku_id>", wait = "10s", lease = "1s", guard = held)]
async fn sell(
    sku_id: i64,
    file: &Path,
    write: Write,
    work: Duration,
    name: &str,
) -> Result<(FencingToken, bool)> {
    let token = held.fencing_token().await?;
    // From here to the end there is no await: this is one poll.
    let database = open(file)?;
    let (fence, owner) = (token.as_i64(), held.owner());
    let stamp = "UPDATE stock SET fence = ?2, holder = ?3
        WHERE sku_id = ?1 AND (fence < ?2 OR (fence = ?2 AND holder = ?3)) RETURNING items";
    let read = match write {
        Write::Fenced => {
            database.query_row(stamp, (sku_id, fence, owner), |row| row.get(0)).optional()?
        }
        Write::Plain => Some(items(&database)?),
    };
    // If a statement changes no row, another holder has stamped it.
    let Some(items) = read else { return Ok((token, false)) };
    println!("{name}: has the lock with token {token}, and reads {items} items");
    thread::sleep(work);
    let rows = match write {
        Write::Fenced => database.execute(
            "UPDATE stock SET items = ?4 WHERE sku_id = ?1 AND fence = ?2 AND holder = ?3",
            (sku_id, fence, owner, items - 1),
        ),
        Write::Plain => {
            database.execute("UPDATE stock SET items = ?2 WHERE sku_id = ?1", [sku_id, items - 1])
        }
    };
    Ok((token, rows? == 1))
}

fn open(file: &Path) -> rusqlite::Result<Connection> {
    Connection::open(file)
}

fn items(database: &Connection) -> rusqlite::Result<i64> {
    database.query_row("SELECT items FROM stock WHERE sku_id = ?1", [SKU_ID], |row| row.get(0))
}

/// The first process, which is killed when the run ends.
struct Sleeper(Child);

impl Drop for Sleeper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const ITEMS: i64 = 10;
const SKU_ID: i64 = 7;
const VARIABLE: &str = "DISTLOCK_FENCED_STORE_ORDER";
/// The first process's delay between read and write, during which it is frozen.
const WORK: Duration = Duration::from_millis(300);
