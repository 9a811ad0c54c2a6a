//! Many short lists in one allocation.

/// Items that are grouped by a small number. Within a group, they keep the order in which they were given.
pub(super) struct GroupedItems<T> {
    begins: Vec<u32>,
    items: Vec<T>,
}

impl<T: Copy + Default> GroupedItems<T> {
    /// Sorts items into `count` groups, by counting. `items` is called twice, and must return the same both times.
    pub(super) fn new<I: Iterator<Item = (u32, T)>>(count: usize, items: impl Fn() -> I) -> Self {
        // While items are placed, the entry after a group's begin is its cursor. It stops at the next group's begin.
        let mut begins = vec![0u32; count + 2];
        items().for_each(|(group, _)| begins[group as usize + 2] += 1);
        for group in 2..begins.len() {
            begins[group] += begins[group - 1];
        }
        let mut sorted = vec![T::default(); begins[count + 1] as usize];
        items().for_each(|(group, item)| {
            let cursor = &mut begins[group as usize + 1];
            sorted[*cursor as usize] = item;
            *cursor += 1;
        });
        begins.pop();
        Self { begins, items: sorted }
    }

    /// Returns the number of groups.
    pub(super) fn len(&self) -> usize {
        self.begins.len() - 1
    }

    /// Returns the number of items in all earlier groups.
    pub(super) fn offset(&self, group: u32) -> usize {
        self.begins[group as usize] as usize
    }

    /// Returns the items of a group, to change them.
    pub(super) fn get_mut(&mut self, group: u32) -> &mut [T] {
        &mut self.items[self.begins[group as usize] as usize..self.begins[group as usize + 1] as usize]
    }

    /// Returns the items of a group.
    pub(super) fn get(&self, group: u32) -> &[T] {
        &self.items[self.begins[group as usize] as usize..self.begins[group as usize + 1] as usize]
    }
}
