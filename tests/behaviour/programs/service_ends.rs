//! A service that shuts down through `serve`, ended by SIGTERM.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command};
use std::{env, fs, io};

use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use testkit::{RedisServer, eventually, free_port, patient};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::{LONG, LockText, queued_at};

mod printed {
    include!("printed/service.rs");

    /// Does nothing, unless a test below has started this program as the service.
    #[test]
    fn child() {
        if env::var_os(super::IS_SERVICE).is_some() {
            main().unwrap();
        }
    }
}

const IS_SERVICE: &str = "DISTLOCK_TEST_IS_SERVICE";

struct Service {
    child: Child,
    address: SocketAddr,
}

impl Service {
    async fn start(redis: &RedisServer, log: &Path) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "programs::service_ends::printed::child", "--nocapture", "-q"]);
        command.env(IS_SERVICE, "1").env("LOCKS_URL", redis.url());
        command.env("ADDRESS", address.to_string());
        command.stdout(fs::File::options().append(true).open(log).unwrap());
        let service = Self { child: command.spawn().unwrap(), address };
        eventually("it listens", LONG, async || TcpStream::connect(address).await.is_ok()).await;
        service
    }

    async fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        let is_closed = async || TcpStream::connect(self.address).await.is_err();
        eventually("the listener is closed", LONG, is_closed).await;
    }

    /// Waits for an exit without an error, which leaves no lock of this process.
    async fn exits(mut self, redis: &RedisServer) {
        eventually("it exits", LONG, async || self.child.try_wait().unwrap().is_some()).await;
        assert!(self.child.wait().unwrap().success());
        let keys = ["MGET", "work:charge", "work:ship", "work:tidy", "jobs:tidy"];
        for owner in redis.run::<Vec<Option<String>>>(&keys).into_iter().flatten() {
            assert!(!owner.contains(&format!(":{}/", self.child.id())), "{owner} is left");
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn waiting_request_and_running_job_finish_after_sigterm() {
    let (redis, log) = (RedisServer::start(), NamedTempFile::new().unwrap());
    let other = patient(redis.url()).wait(LONG).lease(LONG).connect().await.unwrap();
    let charge = other.on("work:charge").acquire().await.unwrap();
    let tidy = other.on("work:tidy").acquire().await.unwrap();
    // The job's schedule is weeks old, so it catches up on this hour's tick.
    redis.run::<()>(&["SET", "jobs:tidy:24ee47c4:since", "an earlier deploy", "EX", "3600"]);
    let service = Service::start(&redis, log.path()).await;
    let buyer = tokio::spawn(buy(service.address, 7));
    queued_at(&redis, "work:charge", 1).await;
    queued_at(&redis, "work:tidy", 1).await;

    service.terminate().await;

    charge.release().await.unwrap();
    buyer.await.unwrap().unwrap();
    tidy.release().await.unwrap();
    service.exits(&redis).await;
    assert_eq!(done(&log, "ship"), [7]);
    assert!(!done(&log, "tidy").is_empty());
}

#[tokio::test]
async fn restarts_under_load_with_hang_ups_complete_each_sale_once() {
    const RESTARTS: usize = 10;
    let (redis, log) = (RedisServer::start(), NamedTempFile::new().unwrap());
    let start = || Service::start(&redis, log.path());
    let mut services = vec![start().await, start().await];
    let addresses = RefCell::new([services[0].address, services[1].address]);
    let (orders, hang_ups, is_over) = (Cell::new(0), Cell::new(0), Cell::new(false));

    // Like a client behind a load balancer, a buyer who gets no reply asks the other instance.
    let buy_anywhere = async |order| {
        let mut at = order;
        eventually("an instance replies", LONG, async || {
            at += 1;
            let address = addresses.borrow()[at % 2];
            buy(address, order).await.is_ok()
        })
        .await;
    };
    let buyer = async |hangs_up: bool| {
        while !is_over.get() {
            let order = orders.replace(orders.get() + 1);
            let is_charged = async || done(&log, "charge").contains(&order);
            tokio::select! {
                () = buy_anywhere(order) => {}
                () = eventually("it is charged", LONG, is_charged), if hangs_up => {
                    hang_ups.set(hang_ups.get() + 1);
                }
            }
        }
    };
    let deploys = async {
        for restart in 0..RESTARTS {
            let due = orders.get() + 20;
            eventually("sales go on", LONG, async || orders.get() >= due).await;
            let old = services.remove(0);
            old.terminate().await;
            old.exits(&redis).await;
            services.push(start().await);
            addresses.borrow_mut()[restart % 2] = services[1].address;
        }
        is_over.set(true);
    };
    tokio::join!(deploys, join_all((0..8).map(|number| buyer(number >= 2))));
    for service in services {
        service.terminate().await;
        service.exits(&redis).await;
    }

    let (charged, shipped) = (done(&log, "charge"), done(&log, "ship"));
    let counts = [RESTARTS, orders.get(), hang_ups.get(), charged.len(), shipped.len()];
    println!("restarts, orders, hang-ups, charged, shipped: {counts:?}");
    assert!(hang_ups.get() > 0);
    assert_eq!(charged, Vec::from_iter(0..orders.get()));
    assert_eq!(shipped, charged);
    assert_eq!(redis.run::<Vec<String>>(&["KEYS", "work:*"]), [""; 0]);
}

/// Fails if no reply comes. Dropping it hangs up.
async fn buy(address: SocketAddr, order: usize) -> io::Result<()> {
    let mut connection = TcpStream::connect(address).await?;
    let request = format!("POST /buy/{order} HTTP/1.1\r\nhost: shop\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut status = [0; 12];
    connection.read_exact(&mut status).await?;
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
    Ok(())
}

/// The orders for which the log has `step`, sorted.
fn done(log: &NamedTempFile, step: &str) -> Vec<usize> {
    let log = fs::read_to_string(log).unwrap();
    // The test harness of a child writes to the same file, and does not end each line.
    let order = |line: &str| line.split_once(step)?.1.strip_suffix('\n')?.trim().parse().ok();
    let mut orders: Vec<_> = log.split_inclusive('\n').filter_map(order).collect();
    orders.sort_unstable();
    orders
}
