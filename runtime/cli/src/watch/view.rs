//! The known state of the locks, and its rendering.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use distlock::{LockHolder, LockOwner, LockStatus};

use super::screen::Key;
use crate::table::Table;
use crate::text::{cut, kind, pad, remaining, time, visible, who};

/// The state behind the screen.
#[derive(Debug, Default)]
pub(super) struct View {
    locks: BTreeMap<String, Lock>,
    selected: Option<String>,
    /// The number of the current search. Locks that it does not find are removed when it ends.
    search: u64,
    pub(super) message: String,
    /// The last error of a search, cleared by the next page.
    pub(super) trouble: Option<String>,
    /// The holder to unlock if the user confirms.
    asked: Option<LockHolder>,
}

#[derive(Debug, Default)]
struct Lock {
    holders: Vec<Seen>,
    waiting: Vec<LockOwner>,
    waiting_total: usize,
    search: u64,
}

/// A holder, and when it was seen.
#[derive(Debug)]
struct Seen {
    holder: LockHolder,
    at: Instant,
    /// The longest remaining lease seen for this holder. A live holder renews after a third of it.
    longest: Duration,
}

impl Seen {
    fn remaining(&self) -> Duration {
        let left = self.holder.remaining();
        if left == Duration::MAX { left } else { left.saturating_sub(self.at.elapsed()) }
    }

    fn is_not_renewed(&self) -> bool {
        self.remaining() < self.longest / 2
    }
}

impl View {
    /// Records a page of the current search.
    pub(super) fn note_page(&mut self, page: Vec<LockHolder>) {
        self.trouble = None;
        let mut locks: BTreeMap<String, Vec<LockHolder>> = BTreeMap::new();
        for holder in page {
            locks.entry(holder.key().to_owned()).or_default().push(holder);
        }
        for (key, holders) in locks {
            let lock = self.locks.entry(key).or_default();
            lock.note(holders);
            lock.search = self.search;
        }
    }

    /// Ends the current search, and removes the locks that it did not find.
    pub(super) fn note_all(&mut self) {
        let search = self.search;
        self.locks.retain(|_, lock| lock.search == search);
        self.search += 1;
    }

    pub(super) fn note_status(&mut self, status: &LockStatus) {
        if status.holders().is_empty() {
            self.locks.remove(status.key());
        } else if let Some(lock) = self.locks.get_mut(status.key()) {
            lock.note(status.holders().to_vec());
            lock.waiting = status.waiting().to_vec();
            lock.waiting_total = status.waiting_total().unwrap_or_default();
        }
    }

    /// The keys that are visible on a screen with a height of `lines`.
    pub(super) fn shown(&self, lines: usize) -> Vec<String> {
        let keys: Vec<_> = self.locks.keys().collect();
        let room = lines.saturating_sub(LINES_AROUND).max(1);
        let selected = self.selected_at().unwrap_or_default();
        let first = (selected + 1).saturating_sub(room);
        keys.into_iter().skip(first).take(room).cloned().collect()
    }

    fn selected_at(&self) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        // If the selected lock is gone, select the next.
        let at = self.locks.keys().position(|key| key >= selected);
        at.or_else(|| self.locks.len().checked_sub(1))
    }

    /// Handles a key press. Returns the holder to unlock once the user has confirmed.
    pub(super) fn press(&mut self, key: Key) -> Option<LockHolder> {
        if let Some(asked) = self.asked.take() {
            let is_meant = key == Key::Letter('y');
            self.message = if is_meant {
                "telling the holder ...".into()
            } else {
                "nothing was changed".into()
            };
            return is_meant.then_some(asked);
        }
        self.message.clear();
        let at = self.selected_at();
        let to = match key {
            Key::Up => at.unwrap_or_default().saturating_sub(1),
            Key::Down => at.map_or(0, |at| at + 1),
            Key::Letter('x') => {
                self.ask();
                return None;
            }
            _ => return None,
        };
        let last = self.locks.len().saturating_sub(1);
        self.selected = self.locks.keys().nth(to.min(last)).cloned();
        None
    }

    fn ask(&mut self) {
        let lock = self.selected_at().and_then(|at| self.locks.values().nth(at));
        let Some(seen) = lock.and_then(|lock| lock.holders.first()) else {
            self.message = "choose a lock first, by the arrow keys".to_owned();
            return;
        };
        let holder = seen.holder.clone();
        let (key, owner) = (visible(holder.key()), who(holder.owner()));
        self.message =
            format!("take {key} from {owner}? Its work may go on beside the next one's. y / n");
        self.asked = Some(holder);
    }

    /// Renders the view for a terminal of this size.
    pub(super) fn lines(&self, columns: usize, lines: usize) -> Vec<String> {
        let (held, waiting) =
            (self.locks.len(), self.locks.values().map(|lock| lock.waiting_total).sum::<usize>());
        // On a server with many keys it takes a while until all locks are known.
        let goes_on = if self.search == 0 { ", still searching" } else { "" };
        let title = format!("{held} held, {waiting} waiting{goes_on}");
        let keys = "arrows choose  x end a hold  q quit";
        let mut shown = vec![cut(
            &format!("{}{keys}", pad(&title, columns.saturating_sub(keys.len()))),
            columns,
        )];
        let visible_keys = self.shown(lines);
        let mut table = Table::new(["KEY", "HELD BY", "HOW", "LEASE", "WAITING"]);
        for lock in visible_keys.iter().filter_map(|key| self.locks.get(key)) {
            table.push(lock.row());
        }
        let rows = table.lines(columns);
        let selected = self.selected_at().and_then(|at| self.locks.keys().nth(at));
        for (number, row) in rows.into_iter().enumerate() {
            let is_selected = number > 0 && selected == Some(&visible_keys[number - 1]);
            // Show the selected row in reverse video.
            shown.push(if is_selected { format!("\x1b[7m{}", pad(&row, columns)) } else { row });
        }
        let below = [self.who_waits(selected), self.wrong(), self.message.clone()];
        shown.resize(lines.saturating_sub(below.len()).max(shown.len()), String::new());
        shown.extend(below.iter().map(|line| cut(line, columns)));
        shown.truncate(lines);
        shown
    }

    /// The line that lists the waiters of the selected lock.
    fn who_waits(&self, selected: Option<&String>) -> String {
        let Some(lock) = selected.and_then(|key| self.locks.get(key)) else { return String::new() };
        let (Some(seen), false) = (lock.holders.first(), lock.waiting.is_empty()) else {
            return String::new();
        };
        let waiting: Vec<_> = lock.waiting.iter().map(who).collect();
        format!("for {} wait: {}", who(seen.holder.owner()), waiting.join(", "))
    }

    /// The line that describes the most serious problem, if any.
    fn wrong(&self) -> String {
        if let Some(trouble) = &self.trouble {
            return trouble.clone();
        }
        if let Some((one, other)) = self.circle() {
            return format!("WRONG: {one} and {other} wait for each other");
        }
        let not_renewed =
            self.locks.values().flat_map(|lock| &lock.holders).find(|seen| seen.is_not_renewed());
        let Some(seen) = not_renewed else { return String::new() };
        let (key, owner) = (visible(seen.holder.key()), who(seen.holder.owner()));
        format!(
            "{key} is not renewed: {owner} is done, frozen or dead; it ends in {}",
            time(seen.remaining())
        )
    }

    /// Finds two processes that each hold a lock that the other waits for.
    fn circle(&self) -> Option<(String, String)> {
        let mut waits = Vec::new();
        for lock in self.locks.values() {
            for seen in &lock.holders {
                let holder = seen.holder.owner().instance();
                waits.extend(lock.waiting.iter().map(|owner| (owner.instance(), holder)));
            }
        }
        let (one, other) =
            waits.iter().find(|(one, other)| one != other && waits.contains(&(*other, *one)))?;
        Some((visible((*one)?), visible((*other)?)))
    }
}

impl Lock {
    fn note(&mut self, holders: Vec<LockHolder>) {
        let at = Instant::now();
        let before = std::mem::take(&mut self.holders);
        self.holders = holders
            .into_iter()
            .map(|holder| {
                let earlier = before.iter().find(|seen| seen.holder.owner() == holder.owner());
                let longest = earlier.map_or(Duration::ZERO, |seen| seen.longest);
                // A hold that never expires needs no renewal.
                let longest = if holder.remaining() == Duration::MAX {
                    longest
                } else {
                    longest.max(holder.remaining())
                };
                Seen { longest, holder, at }
            })
            .collect();
    }

    fn row(&self) -> [String; 5] {
        let Some(seen) = self.holders.first() else { return Default::default() };
        let owner = seen.holder.owner();
        let others = self.holders.len() - 1;
        let by = if others == 0 { who(owner) } else { format!("{} +{others}", who(owner)) };
        [
            visible(seen.holder.key()),
            by,
            kind(owner),
            remaining(seen.remaining()),
            self.waiting_total.to_string(),
        ]
    }
}

/// The lines that show no lock: the title, the table's heading, and three status lines.
const LINES_AROUND: usize = 5;
