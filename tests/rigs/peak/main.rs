//! Measures how much work gets done while far more buyers arrive than a lock can serve.
//!
//! ```sh
//! cargo run --release -p distlock-rigs --bin peak                     # all rows: about seven minutes
//! cargo run --release -p distlock-rigs --bin peak -- redis/fencing    # one row
//! cargo run --release -p distlock-rigs --bin peak -- postgres cart    # those of a store, and of a call
//! ```
//!
//! The store is at a round trip of about 4 ms, and `row.rs` has the rest of each set-up. The aims are
//! 85 % of the calm capacity at the peak, and recovery within one `wait`.

mod row;
mod sale;
mod shop;
mod store;

use std::env;
use std::process::ExitCode;

use tokio::runtime::Runtime;

use self::row::Row;
use self::sale::Outcome;
use self::shop::Shop;
use self::store::DistantStore;

fn main() -> ExitCode {
    let words: Vec<_> = env::args().skip(1).collect();
    let mut rows = Row::all();
    if let Some(word) = words.iter().find(|word| !rows.iter().any(|row| row.is_named(word))) {
        let names: Vec<_> = rows.iter().map(|row| &*row.name).collect();
        eprintln!("peak: no row {word:?}; there are: {}", names.join(" "));
        return ExitCode::from(2);
    }
    rows.retain(|row| words.is_empty() || words.iter().any(|word| row.is_named(word)));
    println!("round trip: {:.1?}\n", store::round_trip());
    println!(
        "| store/call | calm, sales a second | at the peak | ratio | wasted runs | recovery |"
    );
    println!("|---|---:|---:|---:|---:|---:|");
    let mut missed = Vec::new();
    for row in &rows {
        let Outcome { capacity, at_peak, wasted, recovery } = measure(row);
        let (name, ratio) = (&*row.name, at_peak / capacity);
        let time =
            recovery.map_or_else(|| "none".into(), |it| format!("{:.1} s", it.as_secs_f64()));
        println!("| {name} | {capacity:.0} | {at_peak:.0} | {ratio:.2} | {wasted} | {time} |");
        if ratio < 0.85 || recovery.is_none_or(|it| it > row.wait) {
            missed.push(name);
        }
    }
    if !missed.is_empty() {
        println!("\nshort of the aims: {}", missed.join(" "));
    }
    ExitCode::SUCCESS
}

/// With a server and a runtime of its own, so that a row which does not recover spoils no other.
fn measure(row: &Row) -> Outcome {
    let store = DistantStore::start(row.store, row.commit);
    let sale = async {
        let shop = Shop::open(&store.url(), row.shape, row.instances).await;
        sale::run(&shop, row.wait, row.peak_rate).await
    };
    Runtime::new().expect("a runtime").block_on(sale)
}
