//! Measures how much work gets done while far more buyers arrive than a lock can serve.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin peak                     # all rows: about six minutes
//! cargo run --release -p distlock-rigs --bin peak -- redis/fencing    # one row
//! cargo run --release -p distlock-rigs --bin peak -- postgres cart    # those of a store, and of a call
//! ```
//!
//! Each row has two instances at a round trip of about 4 ms from their store. The aims are 85 % of
//! the calm capacity at the peak, and recovery within one `wait`.

mod sale;
mod shop;
mod store;

use std::env;
use std::process::ExitCode;

use tokio::runtime::Runtime;

use self::sale::Outcome;
use self::shop::Shape::{self, *};
use self::shop::{Shop, WAIT};
use self::store::DistantStore;

fn main() -> ExitCode {
    let words: Vec<_> = env::args().skip(1).collect();
    let rows = || ROWS.iter().flat_map(|(store, shapes)| shapes.iter().map(|it| (*store, *it)));
    if let Some(word) = words.iter().find(|word| !rows().any(|row| is_named(row, word))) {
        let names: Vec<_> = rows().map(name).collect();
        eprintln!("peak: no row {word:?}; there are: {}", names.join(" "));
        return ExitCode::from(2);
    }
    println!("round trip: {:.1?}\n", store::round_trip());
    println!("| store/call | calm, sales a second | at the peak | bodies for nobody | recovery |");
    println!("|---|---:|---:|---:|---:|");
    let mut missed = Vec::new();
    for row in rows().filter(|row| words.is_empty() || words.iter().any(|it| is_named(*row, it))) {
        let Outcome { capacity, share, wasted, recovery } = measure(row);
        let time =
            recovery.map_or_else(|| "none".into(), |it| format!("{:.1} s", it.as_secs_f64()));
        println!("| {} | {capacity:.0} | {:.0} % | {wasted} | {time} |", name(row), share * 100.0);
        if share < 0.85 || recovery.is_none_or(|it| it > WAIT) {
            missed.push(name(row));
        }
    }
    if !missed.is_empty() {
        println!("\nshort of the aims: {}", missed.join(" "));
    }
    ExitCode::SUCCESS
}

/// With a server and a runtime of its own, so that a row which does not recover spoils no other.
fn measure((store, shape): Row) -> Outcome {
    let store = DistantStore::start(store);
    let sale = async { sale::run(&Shop::open(&store.url(), shape).await).await };
    Runtime::new().expect("a runtime").block_on(sale)
}

type Row = (&'static str, Shape);

fn name((store, shape): Row) -> String {
    format!("{store}/{}", shape.name())
}

fn is_named(row: Row, word: &str) -> bool {
    word == name(row) || word == row.0 || word == row.1.name()
}

/// On the other stores, 20 times the capacity for free keys would saturate the processor.
const ROWS: [(&str, &[Shape]); 6] = [
    ("redis", &[Plain, Fencing, Cart, TwoHotKeys, Shared, Limited, Deadline]),
    ("quorum", &[Fencing, Cart]),
    ("postgres", &[Plain, Fencing, Cart, TwoHotKeys, Limited, Deadline, FreeKeys, FreeFencedKeys]),
    ("mysql", &[Fencing, Cart, Deadline, FreeKeys]),
    ("etcd", &[Fencing, Cart]),
    ("zookeeper", &[Fencing, Cart]),
];
