//! One sorting function for all types.
//!
//! The engines are compiled once for each kind of object, and so is every sort over their types or closures: those took
//! a fifth of this crate.

/// Sorts by a number. The sort is stable.
pub(crate) fn sort_by_number<T>(items: &mut [T], number: impl Fn(&T) -> u64) {
    if items.is_sorted_by_key(&number) {
        return;
    }
    let mut order: Vec<(u64, usize)> = items.iter().map(number).zip(0..).collect();
    order.sort_unstable();
    // Each round moves one cycle of items to their positions.
    for first in 0..order.len() {
        let mut index = first;
        loop {
            let from = std::mem::replace(&mut order[index].1, index);
            if from == first {
                break;
            }
            items.swap(index, from);
            index = from;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::generate::Draw;

    #[test]
    fn sort_matches_standard_library() {
        let mut draw = Draw::new(1);
        for _ in 0..1_000 {
            let length = draw.below(12);
            let most = 1 + draw.below(12);
            let items: Vec<(u64, u64)> = (0..length).map(|index| (draw.below(most), index)).collect();
            let mut one = items.clone();
            let mut other = items;
            sort_by_number(&mut one, |item| item.0);
            other.sort_by_key(|item| item.0);
            assert_eq!(one, other);
        }
    }
}
