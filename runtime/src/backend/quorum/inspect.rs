//! The holder of a lock, on which more than half of the nodes agree.

use std::sync::Arc;

use super::failures::Failures;
use super::requests::{Decide, return_early};
use super::round::Round;
use super::tally::{had_by_majority, majority};
use crate::backend::{
    BoxFuture, Holder, MarkCopies, Search, StoreErrorKind, StoreResult, contender_of,
};

pub(super) fn inspect(round: Round, key: Arc<str>) -> BoxFuture<StoreResult<Option<Holder>>> {
    read(round, key, |nodes, seen, _| holder(nodes, seen))
}

/// A mark lasts for days, and is never renewed. If two of three nodes have it and one of these is down, [`inspect`]
/// would fail for all that time.
pub(super) fn inspect_mark(
    round: Round,
    key: Arc<str>,
    search: Search,
) -> BoxFuture<StoreResult<MarkCopies>> {
    read(round, key, move |nodes, seen, failed| {
        let is_complete = seen.len() + failed == nodes;
        let oldest = seen.iter().flatten().min_by_key(|copy| copy.remaining).cloned();
        let holder = match holder(nodes, seen) {
            Some(holder) if is_complete || search == Search::UntilSure => holder,
            None if is_complete && seen.len() >= majority(nodes) => oldest.clone(),
            _ => return None,
        };
        Some(MarkCopies { holder, oldest, is_complete })
    })
}

/// Asks all nodes for `key`, until `judge` has a result. It is given the number of nodes, their replies so far, and
/// the number of those that have failed.
fn read<T: Send + 'static>(
    round: Round,
    key: Arc<str>,
    judge: impl Fn(usize, &[Option<Holder>], usize) -> Option<T> + Send + 'static,
) -> BoxFuture<StoreResult<T>> {
    return_early(move |mut decide: Decide<T>| async move {
        let nodes = round.connections.len();
        let mut failures = Failures::new(nodes);
        let mut requests = round.ask_all(&key, &mut failures, |channel| channel.inspect(&key));
        let mut seen = Vec::new();
        loop {
            let foreign = failures.count_of(StoreErrorKind::Foreign);
            if foreign + majority(nodes) > nodes {
                decide.decide(Err(failures.error(StoreErrorKind::Foreign)));
            } else if let Some(result) = judge(nodes, &seen, failures.count()) {
                decide.decide(Ok(result));
            }
            let Some((_, reply)) = requests.next().await else { break };
            match reply {
                Ok(holder) => seen.push(holder),
                Err(error) => failures.add(error),
            }
        }
        decide.decide(Err(failures.no_majority()));
    })
}

/// The holder on more than half of `nodes`, or `Some(None)` if there is none. `None` as long as the nodes
/// `seen` so far leave that open.
fn holder(nodes: usize, seen: &[Option<Holder>]) -> Option<Option<Holder>> {
    let majority = majority(nodes);
    let unseen = nodes - seen.len();
    let mut most = 0;
    for holder in seen.iter().flatten() {
        let owner = contender_of(&holder.owner);
        let of_owner = seen.iter().flatten().filter(|other| contender_of(&other.owner) == owner);
        let remaining: Vec<_> = of_owner.map(|other| other.remaining).collect();
        most = most.max(remaining.len());
        if let Some(remaining) = had_by_majority(nodes, remaining) {
            return Some(Some(Holder { owner: owner.into(), remaining }));
        }
    }
    (most + unseen < majority).then_some(None)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn held(owner: &str, seconds: u64) -> Option<Holder> {
        Some(Holder { owner: owner.into(), remaining: Duration::from_secs(seconds) })
    }

    #[test]
    fn more_than_half_name_the_holder_who_is_one_in_all_rounds() {
        for (seen, expected) in [
            (vec![held("a~1", 9), held("a~2", 7)], Some(held("a", 7))),
            (vec![held("a~1", 9), None, held("a~1", 7)], Some(held("a", 7))),
            (vec![held("a~1", 9), held("b~1", 9)], None),
            (vec![held("a~1", 9), held("b~1", 9), None], Some(None)),
            (vec![None, None], Some(None)),
            (vec![None], None),
            (vec![], None),
        ] {
            assert_eq!(holder(3, &seen), expected, "{seen:?}");
        }
    }

    #[test]
    fn a_lock_is_held_until_too_few_nodes_have_it() {
        let seen = [held("a~1", 1), held("a~1", 5), held("a~1", 9)];
        assert_eq!(holder(3, &seen), Some(held("a", 5)));
    }
}
