//! A sale far above capacity: two instances of a shop on axum, and buyers who arrive over HTTP at a
//! fixed rate, however slowly they are answered.
//!
//! A first run with a few buyers, who each wait for their answer, finds the capacity.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use distlock::LockClient;
use distlock::layer::{FinishLayer, LockLayer};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::runtime;
use crate::bench::Bench;
use crate::child::Child;
use crate::contestant::Name;
use crate::figures::{Figures, Limit};
use crate::job::Job;
use crate::memory::resident_bytes;
use crate::station;
use crate::statistics::percentile;

pub(super) fn measure(scenario: &'static str, bench: &mut Bench) {
    if !bench.options.admits(Name::Distlock) {
        return;
    }
    // A connection for each buyer that waits. The shops inherit the limit.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("it may be raised");
    let window = Duration::from_secs(bench.options.pick(10, 4));
    let runtime = Runtime::new().expect("a runtime");
    let [mut calm, mut bounded, mut unbounded] =
        ["calm", "max-waiters", "defaults"].map(|case| Figures::new(format!("{scenario}-{case}")));
    for _ in 0..bench.options.rounds {
        let mut sale = |max_waiters, rate, figures: &mut Figures| {
            bench.server.forget_everything();
            let job = bench.job(scenario, Name::Distlock).with("max_waiters", max_waiters);
            runtime.block_on(sell(&job, rate, window, figures))
        };
        let capacity = sale(u64::MAX, None, &mut calm);
        for (max_waiters, figures) in [(MAX_WAITERS, &mut bounded), (u64::MAX, &mut unbounded)] {
            let sales = sale(max_waiters, Some(OVERLOAD * capacity), figures);
            figures.add(Name::Distlock, "sales / calm", sales / capacity);
        }
    }
    for (metric, limit) in [
        ("sales / calm", Limit::AtLeast(0.9)),
        ("refusal p99 ms", Limit::AtMost(10.0)),
        ("MB more in second half", Limit::AtMost(1.0)),
    ] {
        bounded.judge(metric, bounded.value(Name::Distlock, metric), limit);
    }
    [calm, bounded, unbounded].iter().for_each(Figures::print);
}

/// Runs a shop, and reports its port and its memory whenever the parent asks.
pub(super) fn work(job: &Job) {
    let runtime = runtime(job);
    let port = runtime.block_on(async {
        let locks = LockClient::connect(&job.url).await.expect("the server runs");
        let max_waiters = job.setting("max_waiters") as usize;
        let lock = LockLayer::new(&locks, "bench:lock:0").max_waiters(max_waiters).buffered();
        let buy = post(async |_order: Bytes| sleep(SALE).await).route_layer(lock);
        let shop = Router::new().route("/buy", buy).layer(FinishLayer::new());
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        tokio::spawn(axum::serve(listener, shop).into_future());
        port
    });
    loop {
        station::ready();
        station::report("port", &[port.into()]);
        station::report("bytes", &[resident_bytes()]);
    }
}

/// A shop as its buyers see it. They reuse idle connections, as a proxy in front of it would.
struct Shop {
    address: SocketAddr,
    idle: Mutex<Vec<BufReader<TcpStream>>>,
}

struct Purchase {
    /// `None` without an answer.
    status: Option<u16>,
    arrived_at: Instant,
    answered_at: Instant,
}

/// Runs one sale with `rate` buyers a second, and returns its sales a second.
async fn sell(job: &Job, rate: Option<f64>, window: Duration, figures: &mut Figures) -> f64 {
    let mut children = [(); 2].map(|()| Child::start(job));
    let mut ask = |name| {
        children.each_mut().map(|child| {
            child.go();
            child.await_ready().one(name)
        })
    };
    let shops = ask("port").map(|port| {
        Arc::new(Shop { address: ([127, 0, 0, 1], port as u16).into(), idle: Mutex::default() })
    });
    let begun = Instant::now();
    let end = begun + window;
    let buyers = match rate {
        Some(rate) => tokio::spawn(arrive(shops, rate, begun, end)),
        None => tokio::spawn(take_turns(shops, end)),
    };
    let mut megabytes = Vec::new();
    for at in [begun + window / 2, end] {
        sleep_until(at).await;
        megabytes.push(ask("bytes").iter().sum::<f64>() / 1e6);
    }
    let purchases = buyers.await.expect("no buyer panics");

    let answered = |statuses: &'static [Option<u16>]| {
        purchases.iter().filter(move |it| statuses.contains(&it.status))
    };
    let per_second = |count: usize| count as f64 / window.as_secs_f64();
    let sales = per_second(answered(SOLD).filter(|it| it.answered_at <= end).count());
    let mut add = |metric: &str, value| figures.add(Name::Distlock, metric, value);
    add("buyers/s", per_second(purchases.len()));
    add("sales/s", sales);
    for (what, statuses) in [("sale", SOLD), ("refusal", REFUSED)] {
        let took = answered(statuses).map(|it| (it.answered_at - it.arrived_at).as_secs_f64());
        let took: Vec<_> = took.collect();
        add(&format!("{what} p50 ms"), percentile(&took, 0.5) * 1e3);
        add(&format!("{what} p99 ms"), percentile(&took, 0.99) * 1e3);
    }
    add("failed", (purchases.len() - answered(SOLD).count() - answered(REFUSED).count()) as f64);
    add("MB", megabytes[1]);
    add("MB more in second half", megabytes[1] - megabytes[0]);
    sales
}

/// A buyer's time counts from when it was due, so that a late start cannot hide a delay.
async fn arrive(shops: [Arc<Shop>; 2], rate: f64, begun: Instant, end: Instant) -> Vec<Purchase> {
    let times = (0_u32..).map(|number| begun + Duration::from_secs_f64(f64::from(number) / rate));
    let (mut buyers, mut purchases) = (JoinSet::new(), Vec::new());
    for (at, shop) in times.take_while(|at| *at < end).zip(shops.iter().cycle()) {
        sleep_until(at).await;
        buyers.spawn(Arc::clone(shop).buy(at));
        while let Some(purchase) = buyers.try_join_next() {
            purchases.push(purchase.expect("no buyer panics"));
        }
    }
    purchases.extend(buyers.join_all().await);
    purchases
}

async fn take_turns(shops: [Arc<Shop>; 2], end: Instant) -> Vec<Purchase> {
    let buyer = |shop: Arc<Shop>| async move {
        let mut purchases = Vec::new();
        while Instant::now() < end {
            purchases.push(Arc::clone(&shop).buy(Instant::now()).await);
        }
        purchases
    };
    let buyers: JoinSet<_> = shops.into_iter().cycle().take(CALM_BUYERS).map(buyer).collect();
    buyers.join_all().await.into_iter().flatten().collect()
}

impl Shop {
    async fn buy(self: Arc<Self>, arrived_at: Instant) -> Purchase {
        let status = timeout(PATIENCE, self.order()).await.ok().and_then(Result::ok);
        Purchase { status, arrived_at, answered_at: Instant::now() }
    }

    /// Speaks just enough HTTP/1.1, since the buyers share the processors with the shops.
    async fn order(&self) -> io::Result<u16> {
        let idle = self.idle.lock().expect("nothing panics under it").pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => BufReader::with_capacity(512, TcpStream::connect(self.address).await?),
        };
        connection.write_all(ORDER.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if connection.read_line(&mut head).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.and_then(|it| it.parse().ok()).expect("axum sends the length");
        connection.read_exact(&mut vec![0; length]).await?;
        if !head.contains("connection: close") {
            self.idle.lock().expect("nothing panics under it").push(connection);
        }
        Ok(head.split(' ').nth(1).and_then(|it| it.parse().ok()).expect("a status line"))
    }
}

const ORDER: &str = "POST /buy HTTP/1.1\r\nhost: shop\r\ncontent-length: 12\r\n\r\n{\"sku_id\":7}";
const SOLD: &[Option<u16>] = &[Some(200)];
const REFUSED: &[Option<u16>] = &[Some(423), Some(429)];

const SALE: Duration = Duration::from_millis(5);
const MAX_WAITERS: u64 = 50;
/// How many times the capacity arrives.
const OVERLOAD: f64 = 20.0;
const CALM_BUYERS: usize = 16;
const PATIENCE: Duration = Duration::from_secs(20);
