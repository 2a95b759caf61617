//! Limits the driver's concurrent requests per shard. Shards fail independently, so each has its
//! own limit.

use std::collections::{HashMap, VecDeque};

use crate::util::mutex::Mutex;

/// The items queued for each shard, and the number of tasks that send them.
///
/// Invariant: a shard with items queued or in flight has at least one task.
#[derive(Debug)]
pub(super) struct Window<T> {
    /// The shards with items queued or in flight.
    parts: Mutex<HashMap<usize, Part<T>>>,
    tasks_for: fn(usize) -> usize,
}

#[derive(Debug)]
struct Part<T> {
    waiting: VecDeque<T>,
    tasks: usize,
}

impl<T> Window<T> {
    /// At most `tasks_for(n)` tasks work on a shard with `n` queued items.
    pub(super) fn new(tasks_for: fn(usize) -> usize) -> Self {
        Self { parts: Mutex::default(), tasks_for }
    }

    /// Adds an item. Returns whether the caller must begin one more task, which takes the
    /// [`next`](Self::next) items until there are none.
    #[must_use]
    pub(super) fn add(&self, shard: usize, item: T) -> bool {
        let mut parts = self.parts.lock();
        let part =
            parts.entry(shard).or_insert_with(|| Part { waiting: VecDeque::new(), tasks: 0 });
        part.waiting.push_back(item);
        let begins = part.tasks < (self.tasks_for)(part.waiting.len());
        part.tasks += usize::from(begins);
        begins
    }

    /// Takes the next items for a task, `most` at most. If there are none, the task must end.
    pub(super) fn next(&self, shard: usize, most: usize) -> Vec<T> {
        let mut parts = self.parts.lock();
        let Some(part) = parts.get_mut(&shard) else { return Vec::new() };
        let next: Vec<_> = part.waiting.drain(..most.min(part.waiting.len())).collect();
        if next.is_empty() {
            part.tasks -= 1;
            if part.tasks == 0 {
                parts.remove(&shard);
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_limited_for_each_part() {
        let window = Window::new(|_| 64);

        let tasks = (0..100).filter(|item| window.add(0, *item)).count();

        assert_eq!(tasks, 64);
        assert!(window.add(1, 100));
        assert_eq!(window.next(0, 30), Vec::from_iter(0..30));
        assert_eq!(window.next(0, 100), Vec::from_iter(30..100));
        assert!((0..tasks).all(|_| window.next(0, 1).is_empty()));
        assert_eq!(window.parts.lock().len(), 1, "what is over leaves nothing behind");
        assert!(window.add(0, 101));
    }

    #[test]
    fn more_tasks_begin_where_more_waits() {
        let window = Window::new(|waiting| 1 + waiting / 10);

        let begun = Vec::from_iter((0..25).filter(|item| window.add(0, *item)));

        assert_eq!(begun, [0, 9, 19]);
    }
}
