//! The operations that may be linearized next, for each configuration on the path.
//!
//! As in Lowe, "Testing for linearizability" (2017), after Wing and Gong (1993), these are the operations that begin
//! before the first end of those not linearized. Lowe keeps one list of calls and ends and walks through it at every
//! configuration. Here each configuration has its own list, made from the one before it by removing one operation and
//! adding those that begin before the next end, so backtracking costs nothing.

/// The lists, one after the other. Operations are numbered in order of their ends.
#[derive(Debug, Default)]
pub(crate) struct OpenOperations {
    /// Operations in order of their calls.
    by_call: Vec<u32>,
    /// By operation: call and end.
    spans: Vec<(u64, u64)>,
    lists: Vec<u32>,
    /// For each list: where it begins, and how many of `by_call` it and the lists before it have let in.
    begins: Vec<(usize, usize)>,
}

impl OpenOperations {
    /// Creates the list of the configuration in which nothing is linearized, given calls and ends in order of the ends,
    /// and the operations in order of their calls.
    pub(crate) fn new(spans: Vec<(u64, u64)>, by_call: Vec<u32>) -> Self {
        assert!(
            spans.is_sorted_by_key(|span| span.1),
            "operations are numbered by their ends"
        );
        assert!(
            by_call.is_sorted_by_key(|&r| spans[r as usize].0),
            "entries are in order of their calls"
        );
        let mut opens = Self {
            by_call,
            spans,
            lists: Vec::new(),
            begins: Vec::new(),
        };
        let let_in = opens.open_concurrent_operations(0, 0);
        opens.begins.push((0, let_in));
        opens
    }

    /// Returns the list of the last configuration, in order of ends.
    #[inline]
    pub(crate) fn current_operations(&self) -> &[u32] {
        let begin = self.begins.last().map_or(0, |&(begin, _)| begin);
        &self.lists[begin..]
    }

    /// Returns the moment before which a call must lie to be in the list of the last configuration.
    pub(crate) fn deadline(&self) -> u64 {
        self.current_operations()
            .first()
            .map_or(u64::MAX, |&r| self.spans[r as usize].1)
    }

    /// Returns the operations in order of their calls.
    pub(crate) fn operations_by_call_time(&self) -> &[u32] {
        &self.by_call
    }

    /// Returns how many of [`by_call`](Self::by_call) the lists up to the last configuration have let in. The others
    /// are not linearized.
    pub(crate) fn opened_count(&self) -> usize {
        self.begins.last().map_or(0, |&(_, let_in)| let_in)
    }

    /// Returns when the operation began.
    pub(crate) fn call_time(&self, r: u32) -> u64 {
        self.spans[r as usize].0
    }

    /// Adds the list of the configuration after linearizing `r`.
    pub(crate) fn linearize(&mut self, r: u32) {
        let &(begin, let_in) = self.begins.last().expect("the first configuration stays");
        let index = begin + self.current_operations().partition_point(|&other| other < r);
        assert!(
            self.lists.get(index) == Some(&r),
            "operation {r} may be linearized here"
        );
        let end = self.lists.len();
        self.lists.extend_from_within(begin..index);
        self.lists.extend_from_within(index + 1..end);
        let let_in = self.open_concurrent_operations(end, let_in);
        self.begins.push((end, let_in));
    }

    /// Removes the operations that `keeps` rejects from the last configuration's own list, whose former content is not
    /// needed again. Returns whether that let in others.
    pub(crate) fn retain_current(&mut self, mut keeps: impl FnMut(u32) -> bool) -> bool {
        let Some((begin, let_in)) = self.begins.pop() else {
            return false;
        };
        let mut end = begin;
        for index in begin..self.lists.len() {
            let r = self.lists[index];
            self.lists[end] = r;
            end += usize::from(keeps(r));
        }
        self.lists.truncate(end);
        let now = self.open_concurrent_operations(begin, let_in);
        self.begins.push((begin, now));
        now != let_in
    }

    /// Removes the list of the last configuration.
    pub(crate) fn pop_configuration(&mut self) {
        let last = self.begins.pop();
        self.lists.truncate(last.map_or(0, |(begin, _)| begin));
    }

    /// Lets in the operations that begin before the first end of the list at `begin`; `let_in` were let in before.
    /// Returns the new count.
    fn open_concurrent_operations(&mut self, begin: usize, mut let_in: usize) -> usize {
        while let Some(&r) = self.by_call.get(let_in) {
            let first = self
                .lists
                .get(begin)
                .map_or(u64::MAX, |&first| self.spans[first as usize].1);
            if self.spans[r as usize].0 > first {
                break;
            }
            let index = begin + self.lists[begin..].partition_point(|&other| other < r);
            self.lists.insert(index, r);
            let_in += 1;
        }
        let_in
    }

    /// Returns the memory held, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        20 * self.spans.len() + 4 * self.lists.capacity() + 16 * self.begins.capacity()
    }
}
