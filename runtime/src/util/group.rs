//! Sorting the items of a batch into groups, and the answers back into the order of the batch.

/// Groups the positions of a batch by each item's group number. Assumes few groups.
pub(crate) fn by_group(group_of: &mut dyn Iterator<Item = usize>) -> Vec<(usize, Vec<usize>)> {
    let mut groups: Vec<(usize, Vec<usize>)> = Vec::new();
    for (position, group) in group_of.enumerate() {
        match groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, positions)) => positions.push(position),
            None => groups.push((group, vec![position])),
        }
    }
    groups
}

/// Copies the items at `positions`.
pub(crate) fn pick<T: Clone>(items: &[T], positions: &[usize]) -> Vec<T> {
    let mut picked = Vec::with_capacity(positions.len());
    for position in positions {
        picked.push(items[*position].clone());
    }
    picked
}

/// Writes `part`, the replies for one group, to their `positions` in `answers`.
pub(crate) fn put_back<T>(answers: &mut [T], positions: &[usize], part: Vec<T>) {
    for (position, answer) in positions.iter().zip(part) {
        answers[*position] = answer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_position_is_in_the_group_of_its_item() {
        let groups = by_group(&mut [7, 3, 7, 7, 1].into_iter());

        assert_eq!(groups, [(7, vec![0, 2, 3]), (3, vec![1]), (1, vec![4])]);
        assert_eq!(pick(&["a", "b", "c", "d", "e"], &groups[0].1), ["a", "c", "d"]);
    }
}
