//! Splits a batch of renewals into parts that are sent separately, and joins their results.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::backend::{Renewal, Renewed, StoreResult};

/// Some renewals of a batch, and their positions in it.
#[derive(Default)]
pub(crate) struct Part {
    pub(crate) renewals: Vec<Renewal>,
    pub(crate) positions: Vec<usize>,
}

impl Part {
    /// Writes the `results` of this part to their positions in those of the whole batch.
    pub(crate) fn put_back(&self, results: Vec<Renewed>, whole: &mut [Renewed]) {
        for (position, result) in self.positions.iter().zip(results) {
            whole[*position] = result;
        }
    }
}

/// Splits `batch` by `keys`, of which there is one for each renewal.
pub(crate) fn split<K: Ord>(
    batch: &[Renewal],
    keys: impl IntoIterator<Item = K>,
) -> BTreeMap<K, Part> {
    let mut parts = BTreeMap::<K, Part>::new();
    for (position, (renewal, key)) in batch.iter().zip(keys).enumerate() {
        let part = parts.entry(key).or_default();
        part.renewals.push(renewal.clone());
        part.positions.push(position);
    }
    parts
}

/// Renews all parts concurrently, and returns the results in the order of the batch. Fails only if
/// no part got a reply, since the parts may be on different servers. Of very many parts, some may be
/// sent a poll late. A release that overtakes one does no harm: the renewal finds the lock gone.
pub(crate) async fn renew_parts<'a, K: Copy, F: Future<Output = StoreResult<Vec<Renewed>>>>(
    parts: &'a BTreeMap<K, Part>,
    renew: impl Fn(K, &'a [Renewal]) -> F,
) -> StoreResult<Vec<Renewed>> {
    let results = join_all(parts.iter().map(|(key, part)| renew(*key, &part.renewals))).await;
    let count = parts.values().map(|part| part.renewals.len()).sum();
    let (mut renewed, mut failure) = (vec![Renewed::Unanswered; count], None);
    for (part, result) in parts.values().zip(results) {
        match result {
            Ok(results) => part.put_back(results, &mut renewed),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if is_unanswered(&renewed) => Err(error),
        _ => Ok(renewed),
    }
}

pub(crate) fn is_unanswered(renewed: &[Renewed]) -> bool {
    renewed.iter().all(|renewed| *renewed == Renewed::Unanswered)
}
