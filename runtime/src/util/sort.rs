//! A sort shared by all item types. The standard sort is large, and is compiled again for each
//! comparison function.

use std::cmp::Ordering;

/// Sorts `items`. The sort is unstable.
pub(crate) fn sort_by<T>(items: &mut [T], compare: fn(&T, &T) -> Ordering) {
    for (one, other) in swaps(items.len(), &|one, other| compare(&items[one], &items[other])) {
        items.swap(one, other);
    }
}

/// Returns the swaps that sort `count` items. `compare` takes their original indices.
fn swaps(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sorted: Vec<usize> = (0..count).collect();
    sorted.sort_unstable_by(|one, other| compare(*one, *other));
    let mut belongs_at = vec![0; count];
    for (rank, position) in sorted.iter().enumerate() {
        belongs_at[*position] = rank;
    }
    let mut swaps = Vec::new();
    for position in 0..count {
        // Each swap brings one item to where it belongs.
        while belongs_at[position] != position {
            let target = belongs_at[position];
            belongs_at.swap(position, target);
            swaps.push((position, target));
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_list_of_up_to_five_items_is_sorted_as_by_the_standard_library() {
        for length in 0..=5 {
            for number in 0..5_u32.pow(length) {
                let digit = |place| number / 5_u32.pow(place) % 5;
                let mut items: Vec<_> = (0..length).map(digit).collect();
                let mut expected = items.clone();
                expected.sort_unstable();

                sort_by(&mut items, Ord::cmp);

                assert_eq!(items, expected);
            }
        }
    }
}
