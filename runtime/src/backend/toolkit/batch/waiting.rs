//! The requests that wait for a batch. Tens of thousands may wait, so no step searches or moves them all.

use std::collections::{HashMap, VecDeque};
use std::mem;

use tokio::sync::oneshot::{self, Sender};

use crate::backend::Lock;

/// Requests with their callers, who wait for a `T`. The oldest comes first.
pub(super) struct Waiting<R, T> {
    requests: VecDeque<(R, Sender<T>)>,
    /// How many requests were taken. A request's *number* is this plus its position.
    taken: u64,
    /// The number of each lock's newest request, among those below `indexed`. Only `withdraw` fills it, so
    /// that it costs other calls nothing.
    numbers: HashMap<Lock, u64>,
    indexed: u64,
}

impl<R, T> Waiting<R, T> {
    pub(super) fn new() -> Self {
        Self { requests: VecDeque::new(), taken: 0, numbers: HashMap::new(), indexed: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn first(&self) -> Option<&R> {
        self.requests.front().map(|(request, _)| request)
    }

    pub(super) fn push(&mut self, request: (R, Sender<T>)) {
        if self.is_empty() {
            self.requests.reserve(FIRST_CAPACITY);
        }
        self.requests.push_back(request);
    }

    /// Removes the oldest requests, `most` of them at most.
    pub(super) fn take(&mut self, most: usize) -> Vec<(R, Sender<T>)> {
        let requests: Vec<_> = if most < self.len() {
            self.requests.drain(..most).collect()
        } else {
            mem::take(&mut self.requests).into()
        };
        self.taken += requests.len() as u64;
        // The index is dropped once most of it is about requests that were taken.
        if self.numbers.len() > 2 * self.len() {
            (self.numbers, self.indexed) = (HashMap::new(), 0);
        }
        requests
    }

    /// Removes the caller of the request for `lock`. The request keeps its place, but is not sent.
    pub(super) fn withdraw(&mut self, lock: &Lock, lock_of: fn(&R) -> &Lock) -> Option<Sender<T>> {
        let from = self.indexed.max(self.taken);
        let new = self.requests.range((from - self.taken) as usize..).zip(from..);
        self.numbers.extend(new.map(|((request, _), number)| (lock_of(request).clone(), number)));
        self.indexed = self.taken + self.len() as u64;

        let position = self.numbers.remove(lock)?.checked_sub(self.taken)?;
        let (_, caller) = &mut self.requests[position as usize];
        Some(mem::replace(caller, oneshot::channel().0))
    }
}

/// Enough for most batches, so that they grow without a further allocation.
const FIRST_CAPACITY: usize = 10;
