//! The lengths of the calls that have the lock name `sale`, from which the manual derives their cover.

use std::time::Duration;

/// The sales of one process that have returned with their lock, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sales(Vec<Sale>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sale {
    pub(crate) length: Duration,
    pub(crate) end: End,
}

/// How a sale has left its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Completed,
    /// A function inside it was cut off. If that function had the sale's key, the sale has not completed.
    PartlyCut,
    /// A task or a guard has kept its lock. It counts when they end, unless they are cut off.
    Outlived,
}

impl Sales {
    pub(crate) fn add(&mut self, sale: Sale) {
        self.0.push(sale);
    }

    /// The median of the last 15 sales. If some may not count, it is the shortest that the median can be.
    pub(crate) fn median(&self) -> Duration {
        let (mut completed, mut doubtful) = (Vec::new(), Vec::new());
        for sale in self.0.iter().rev() {
            match sale.end {
                End::Completed => completed.push(sale.length),
                End::PartlyCut if completed.len() >= LAST => {}
                End::PartlyCut | End::Outlived => doubtful.push(sale.length),
            }
        }
        doubtful.sort();
        let medians = (0..=doubtful.len().min(LAST)).map(|count| {
            let mut last = Vec::from_iter(doubtful[..count].iter().chain(&completed).take(LAST));
            last.sort();
            last.get(last.len().saturating_sub(1) / 2).map_or(Duration::ZERO, |it| **it)
        });
        medians.min().unwrap_or_default()
    }
}

const LAST: usize = 15;
