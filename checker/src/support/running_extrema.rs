//! Running maxima and minima of numbers that belong to moments, looked up by binary search.

/// The greatest number before each moment.
#[derive(Debug, Default)]
pub(crate) struct PrefixMax(Vec<(u64, u64)>);

impl PrefixMax {
    /// Indexes pairs of a moment and a number.
    pub(crate) fn new(mut pairs: Vec<(u64, u64)>) -> Self {
        pairs.sort_unstable();
        for at in 1..pairs.len() {
            pairs[at].1 = pairs[at].1.max(pairs[at - 1].1);
        }
        Self(pairs)
    }

    /// Returns the greatest number before `moment`, if there is any.
    pub(crate) fn max_before(&self, moment: u64) -> Option<u64> {
        Some(self.0[..self.0.partition_point(|pair| pair.0 < moment)].last()?.1)
    }
}

/// The least number after each moment.
pub(crate) struct SuffixMin(Vec<(u64, u64)>);

impl SuffixMin {
    /// Indexes pairs of a moment and a number.
    pub(crate) fn new(mut pairs: Vec<(u64, u64)>) -> Self {
        pairs.sort_unstable();
        for at in (1..pairs.len()).rev() {
            pairs[at - 1].1 = pairs[at - 1].1.min(pairs[at].1);
        }
        Self(pairs)
    }

    /// Returns the least number after `moment`; `u64::MAX` if there is none.
    pub(crate) fn min_after(&self, moment: u64) -> u64 {
        let after = self.0.partition_point(|pair| pair.0 <= moment);
        self.0.get(after).map_or(u64::MAX, |pair| pair.1)
    }
}
