//! The names of nodes: of a key, and of each place in its queue.
//!
//! Each key has a node `<root>/<hash>`, with the key's text as its data. Under it, each holder or
//! waiter has a node `<owner>#<number>`, where the server assigns the sequence number. The node
//! with the lowest number holds the lock.

use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use uuid::Uuid;
use uuid::fmt::Simple;

/// A place in the queue of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The sequence number, which orders the queue.
    pub(super) number: i32,
    /// The last part of the node's path.
    pub(super) name: String,
}

impl Place {
    fn of_node(name: String) -> Option<Self> {
        let number = name.rsplit_once('#')?.1.parse().ok()?;
        Some(Self { number, name })
    }

    pub(super) fn owner(&self) -> Arc<str> {
        let owner = self.name.rsplit_once('#').map_or(&*self.name, |(owner, _)| owner);
        percent_decode_str(owner).decode_utf8_lossy().into()
    }

    pub(super) fn is_of(&self, owner: &str) -> bool {
        let rest = self.name.strip_prefix(&prefix(owner));
        rest.is_some_and(|number| !number.contains('#'))
    }
}

/// Sorts node names into a queue, holder first. Skips names without a sequence number.
pub(super) fn queue(nodes: Vec<String>) -> Vec<Place> {
    let mut places: Vec<_> = nodes.into_iter().filter_map(Place::of_node).collect();
    places.sort_unstable_by_key(|place| place.number);
    places
}

/// The name of an owner's node before the server adds the number.
pub(super) fn prefix(owner: &str) -> String {
    format!("{}#", utf8_percent_encode(owner, ENCODED))
}

/// The length of `/<hash>/<owner>#<number>`.
pub(super) fn bytes_below_root(owner: &str) -> usize {
    "//".len() + Simple::LENGTH + prefix(owner).len() + NUMBER_DIGITS
}

/// The name of a key's node.
pub(super) fn hash(key: &str) -> String {
    Uuid::new_v5(&NAMESPACE, key.as_bytes()).simple().to_string()
}

/// Returns the holder and the waiters of `key`, given the paths of all nodes.
#[cfg(test)]
pub(crate) fn owners(root: &str, key: &str, nodes: &[String]) -> Vec<Arc<str>> {
    let directory = format!("{root}/{}/", hash(key));
    let names = nodes.iter().filter_map(|node| node.strip_prefix(&directory)).map(str::to_owned);
    queue(names.collect()).iter().map(Place::owner).collect()
}

const NUMBER_DIGITS: usize = 10;

/// The characters to escape in an owner: all but those in host names, process ids and numbers.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b':').remove(b'_');

/// The UUID namespace for hashing keys. Never change it: different versions share locks.
const NAMESPACE: Uuid = Uuid::from_u128(0x0f4b_6f5e_9d8a_4c1e_8b52_77c1_35ae_90d4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_node_encodes_its_owner_and_its_place() {
        let owners = ["web-1.example:7/0af3", "a#b", "..", "日本 /x", "a"];
        let names = (0..).zip(owners).map(|(at, owner)| format!("{}{:010}", prefix(owner), 9 - at));
        let queue = queue(names.chain(["a note of somebody".to_owned()]).collect());
        let seen: Vec<_> = queue.iter().map(Place::owner).collect();
        assert_eq!(seen.iter().map(|owner| &**owner).rev().collect::<Vec<_>>(), owners);
        assert!(queue.iter().zip(&seen).all(|(place, owner)| place.is_of(owner)));
        assert!(!queue[0].is_of("") && queue.iter().all(|place| !place.name.contains('/')));
    }
}
