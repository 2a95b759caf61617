//! The lengths of the calls that have the lock name `sale`, from which the manual derives their cover.

use std::time::Duration;

/// The sales of one process that have returned with their lock, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sales(Vec<Sale>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sale {
    pub(crate) length: Duration,
    /// Whether it has started further locked code. That may have been cut off, so that the sale does not
    /// count. It may also have kept the lock, so that the sale counts later, and as longer.
    pub(crate) has_nested: bool,
}

impl Sales {
    pub(crate) fn add(&mut self, sale: Sale) {
        self.0.push(sale);
    }

    /// The median of the last 15 sales. If some may not count, it is the shortest that the median can be.
    pub(crate) fn median(&self) -> Duration {
        let lengths = |has_nested| {
            let sales = self.0.iter().rev().filter(move |it| it.has_nested == has_nested);
            Vec::from_iter(sales.map(|it| it.length))
        };
        let (mut counted, mut doubtful) = (lengths(false), lengths(true));
        if self.0.len() > LAST && !doubtful.is_empty() {
            // It is unknown which ones are the last.
            let shortest = counted.first().and_then(|_| self.0.iter().map(|it| it.length).min());
            return shortest.unwrap_or_default();
        }
        counted.truncate(LAST);
        doubtful.sort();
        let medians = (0..=doubtful.len()).map(|count| {
            let mut all = [&counted[..], &doubtful[..count]].concat();
            all.sort();
            all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
        });
        medians.min().unwrap_or_default()
    }
}

const LAST: usize = 15;
