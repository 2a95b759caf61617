//! Updates the metrics that no call records: how many locks are held, for how long, how often they
//! were renewed, and the losses that the driver's releases have found.
//!
//! A scrape may come at any time, even while all locked functions sleep. So one thread records these
//! metrics every second. It combines all clients of the process, because they would overwrite each
//! other's gauges. It also adds zero to every counter: a series that starts with its first event shows
//! no increase to alert on, and exporters with an idle timeout drop series that are not updated.

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;
use std::{mem, process, thread};

use super::by_name::Snapshot;
use super::duty;
use super::metrics::{self, Gauges};
use super::name::Name;
use crate::util::mutex::{Mutex, MutexGuard};

/// A client, as the reporter sees it.
pub(crate) trait Reported: Send + Sync {
    /// A snapshot for each lock name. A name keeps its index from call to call.
    fn by_name(&self) -> Vec<Snapshot>;
}

/// Passes new clients to the reporter thread.
struct Registry {
    new_clients: Vec<Weak<dyn Reported>>,
    /// The id of the process that runs the thread, or 0 if none does. A forked child has no thread,
    /// and must not report its parent's clients.
    process: u32,
}

/// A client, and how far its counters are reported.
struct Client {
    source: Weak<dyn Reported>,
    /// For each name: confirmed renewals, failed renewals, and losses.
    reported: Vec<[u64; 3]>,
}

/// Reports on a client from now on, as long as it lives.
pub(crate) fn add(client: Weak<dyn Reported>) {
    // No other thread may touch a simulated client.
    #[cfg(feature = "__simulator")]
    if crate::util::simulated::world().is_some() {
        return;
    }
    let mut registry = registry();
    let here = process::id();
    if registry.process != here {
        registry.new_clients.clear();
        // Without a thread there are no gauges, and the next client tries again.
        let thread = thread::Builder::new().name("distlock-metrics".to_owned());
        registry.process = if thread.spawn(run).is_ok() { here } else { 0 };
    }
    registry.new_clients.push(client);
}

fn run() {
    let mut clients = Vec::new();
    let mut names = HashMap::new();
    let mut states = duty::States::new();
    loop {
        thread::sleep(INTERVAL);
        let mut registry = registry();
        let new_clients = mem::take(&mut registry.new_clients).into_iter();
        clients.extend(new_clients.map(|source| Client { source, reported: Vec::new() }));
        clients.retain(|client| client.source.strong_count() > 0);
        let is_last = clients.is_empty();
        if is_last {
            registry.process = 0;
        }
        drop(registry);
        report(&mut clients, &mut names);
        duty::report(&mut states);
        if is_last {
            return;
        }
    }
}

/// Records all metrics. `names` holds the previous round; names that have since disappeared get
/// their gauges set to zero.
fn report(clients: &mut [Client], names: &mut HashMap<Name, Gauges>) {
    let before = mem::take(names);
    for Client { source, reported } in clients {
        let Some(source) = source.upgrade() else { continue };
        for (index, snapshot) in source.by_name().into_iter().enumerate() {
            if index == reported.len() {
                reported.push([0; 3]);
            }
            if !snapshot.is_used() {
                continue;
            }
            let counts = &snapshot.counts;
            let now = [counts.renewed, counts.failed_renewals, counts.lost_in_background];
            let [renewed, failed, lost] = mem::replace(&mut reported[index], now);
            metrics::renewals(&counts.name, now[0] - renewed, now[1] - failed);
            metrics::lost_in_background(&counts.name, now[2] - lost);
            names.entry(counts.name.clone()).or_default().add(&snapshot);
        }
    }
    metrics::report_releases();
    for (name, gauges) in &*names {
        metrics::touch(name);
        metrics::gauges(name, gauges);
    }
    for name in before.keys().filter(|name| !names.contains_key(*name)) {
        metrics::gauges(name, &Gauges::default());
    }
}

impl Gauges {
    fn add(&mut self, snapshot: &Snapshot) {
        self.held += snapshot.held;
        self.waiting += snapshot.counts.waiting;
        self.oldest_hold = self.oldest_hold.max(snapshot.oldest_hold.unwrap_or_default());
        self.oldest_wait = self.oldest_wait.max(snapshot.oldest_wait.unwrap_or_default());
        self.timing_out_for = self.timing_out_for.max(snapshot.timing_out_for.unwrap_or_default());
        self.usual_hold = self.usual_hold.max(snapshot.counts.usual_hold());
    }
}

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> = Mutex::new(Registry { new_clients: Vec::new(), process: 0 });
    REGISTRY.lock()
}

/// The time between reports. Shorter than any idle timeout, and than the time between two scrapes.
const INTERVAL: Duration = Duration::from_secs(1);
