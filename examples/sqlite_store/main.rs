//! A store of your own, in SQLite. `store.rs` is the whole store.
//!
//! This program checks the store, and kills a process that holds a lock. Then four processes count under
//! that lock, each by reading a file and writing it back.
//!
//! ```sh
//! cargo run --example sqlite_store
//! ```
//!
//! ```text
//! the store keeps its promises
//! a holder was killed, and left its lock
//! 4 processes counted to 100 of 100
//! the records that had ended were deleted
//! ```

use std::env;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use distlock::store::BoxError;
use distlock::testing::check_store;
use distlock::{LockClient, distributed_lock, lock_template};
use rusqlite::Connection;
use tokio::fs;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, stdin};
use tokio::process::{Child, Command};

use self::store::SqliteStore;

mod store;

lock_template! { COUNTER = "counter", lease = "5s", wait = "60s" }

#[distributed_lock(key = COUNTER.key(), client = locks)]
async fn count(locks: &LockClient, file: &Path) -> Result<(), BoxError> {
    let before: u32 = fs::read_to_string(file).await?.parse()?;
    Ok(fs::write(file, (before + 1).to_string()).await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let mut arguments = env::args_os().skip(1);
    let (Some(role), Some(folder)) = (arguments.next(), arguments.next().map(PathBuf::from)) else {
        return tell_the_story(tempfile::tempdir()?.path()).await;
    };
    let locks = connect(folder.join("locks.db")).await?;
    if role == "hold" {
        let _guard = locks.lock(COUNTER.key()).acquire().await?;
        println!("holding");
        // Waits to be killed, or for the end of its parent.
        stdin().read_to_end(&mut Vec::new()).await?;
    } else {
        for _ in 0..25 {
            count(&locks, &folder.join("count")).await?;
        }
    }
    Ok(locks.shutdown(Duration::from_secs(10)).await?)
}

async fn connect(path: PathBuf) -> Result<LockClient, BoxError> {
    let builder = LockClient::builder().store(async move || SqliteStore::open(path.clone()).await);
    // A process may have to wait for another's write, and for the disk.
    Ok(builder.wait(Duration::from_mins(1)).connect().await?)
}

async fn tell_the_story(folder: &Path) -> Result<(), BoxError> {
    let (database, file) = (folder.join("locks.db"), folder.join("count"));
    check_store(async || SqliteStore::open(database.clone()).await).await?;
    println!("the store keeps its promises");

    let ended = "INSERT INTO locks VALUES ('old', 'a process that died', 1)";
    Connection::open(&database)?.execute(ended, [])?;
    let locks = connect(database.clone()).await?;
    let mut holder = start("hold", folder)?;
    let output = holder.stdout.take().ok_or("the holder has no output")?;
    BufReader::new(output).lines().next_line().await?.ok_or("the holder has failed")?;
    holder.kill().await?;
    locks.holder(COUNTER.key()).await?.ok_or("the killed holder left no lock")?;
    println!("a holder was killed, and left its lock");

    fs::write(&file, "0").await?;
    for counter in [(); 4].map(|()| start("count", folder)) {
        if !counter?.wait().await?.success() {
            return Err("a process has failed".into());
        }
    }
    let counted = fs::read_to_string(&file).await?;
    println!("4 processes counted to {counted} of 100");
    if counted != "100" {
        return Err("the lock had two holders".into());
    }

    // Each store has deleted the ended records when it was opened.
    if Connection::open(database)?.prepare("SELECT 1 FROM locks WHERE key = 'old'")?.exists([])? {
        return Err("a record that had ended is left".into());
    }
    println!("the records that had ended were deleted");
    Ok(())
}

fn start(role: &str, folder: &Path) -> std::io::Result<Child> {
    let mut command = Command::new(env::current_exe()?);
    command.arg(role).arg(folder).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.kill_on_drop(true).spawn()
}
