//! Counts the calls and faults of one row in the sweep's table.

use std::fmt::{self, Display};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    FailedCall,
    LostLock,
    KeptKey,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    calls: AtomicUsize,
    faults: Mutex<Vec<(Fault, String)>>,
}

impl Tally {
    pub(super) fn count_call(&self) {
        self.calls.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, fault: Fault, details: impl Display) {
        self.faults.lock().unwrap().push((fault, details.to_string()));
    }

    pub(super) fn faults(&self) -> Vec<(Fault, String)> {
        self.faults.lock().unwrap().clone()
    }
}

/// Shows the counts, and the first example of each fault.
impl Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} calls", self.calls())?;
        let faults = self.faults();
        for fault in [Fault::FailedCall, Fault::LostLock, Fault::KeptKey] {
            let mut found = faults.iter().filter(|(other, _)| *other == fault);
            if let Some((_, example)) = found.next() {
                write!(f, "; {} x {fault:?}, such as: {example}", 1 + found.count())?;
            }
        }
        Ok(())
    }
}
