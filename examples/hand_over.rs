//! A worker finishes what a web request began, under one lock.
//!
//! A request locks an order, answers the customer, and leaves the rest to a worker: the lock travels in the message.
//! The first worker fails, so the queue delivers the message again, and a second worker finishes. Meanwhile another
//! request wants the same order. It gets the lock when the work is done, and not between two of the processes.
//!
//! ```sh
//! cargo run --example hand_over
//! ```
//!
//! It starts a `redis-server` from the PATH. The output:
//!
//! ```text
//! web       the order is reserved, and the customer has an answer
//! worker 1  the payment provider does not answer: the message goes back
//! worker 2  paid
//! web       another request has the order now, and finds it paid
//! ```
//!
//! and the exit code is 0 only if the order was paid by then.

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use distlock::{LockClient, lock_key};
use tempfile::TempDir;

use crate::support::{Orders, Process, RedisServer};

#[path = "../tests/support/mod.rs"]
mod support;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main]
async fn main() -> ExitCode {
    // Workers run this same program, started with `Orders`.
    let outcome = match Orders::given() {
        Some(orders) => work(&orders).await.map(|()| true),
        None => serve().await,
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("hand_over: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The web server, and the queue between it and the workers.
async fn serve() -> Result<bool> {
    let server = RedisServer::start();
    let folder = TempDir::with_prefix("hand-over-")?;
    let paid = folder.path().join("paid");
    let locks = LockClient::connect(&server.url()).await?;
    let order_id = 7;

    let guard = locks.lock(lock_key!("order:<order_id>")).acquire().await?;
    eprintln!("web       the order is reserved, and the customer has an answer");
    let message = guard.detach(DELIVERED_WITHIN).await?.to_string();

    let next_request = locks.lock(lock_key!("order:<order_id>")).wait(DELIVERED_WITHIN);
    let paid_by_then = paid.clone();
    let next_request = tokio::spawn(next_request.run(async move |_| paid_by_then.exists()));

    let program = env::current_exe()?;
    let is_done = tokio::task::spawn_blocking(move || {
        (1..=2).any(|number: u32| deliver(&program, number, &message, &server.url(), &paid))
    });
    if !is_done.await? {
        return Err("no worker finished the order".into());
    }
    let is_paid = next_request.await??;
    let found = if is_paid { "finds it paid" } else { "finds it half done" };
    eprintln!("web       another request has the order now, and {found}");
    Ok(is_paid)
}

/// Delivers a message to a worker. Returns false if it must be delivered again.
fn deliver(program: &Path, number: u32, message: &str, url: &str, paid: &Path) -> bool {
    let orders = [
        ("number", number.to_string()),
        ("message", message.to_owned()),
        ("url", url.to_owned()),
        ("paid", paid.display().to_string()),
    ];
    Process::start_program(program, &orders).wait(DELIVERED_WITHIN)
}

/// Processes one message in a worker.
async fn work(orders: &Orders) -> Result<()> {
    let number = orders.number("number");
    let locks = LockClient::connect(&orders.text("url")).await?;
    let detached = orders.text("message").parse()?;
    let guard = locks.attach(&detached).await?;
    if number == 1 {
        eprintln!("worker 1  the payment provider does not answer: the message goes back");
        guard.put_back(&detached, DELIVERED_WITHIN).await?;
        // The queue treats this exit code as a failure.
        std::process::exit(1);
    }
    guard.scope(async { fs::write(orders.text("paid"), "") }).await??;
    eprintln!("worker {number}  paid");
    guard.release().await?;
    Ok(())
}

/// If no worker attaches within this time, the lock expires.
const DELIVERED_WITHIN: Duration = Duration::from_secs(30);
