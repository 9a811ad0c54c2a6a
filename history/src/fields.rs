//! Named values of an operation.

use std::fmt;
use std::sync::Arc;

use serde::ser::{Serialize, SerializeMap as _, Serializer};

use crate::value::Value;

/// A map of values, sorted by name.
///
/// Most maps have two or three entries, and a history has one for each operation, so this is a sorted list that copies
/// share until one of them is changed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fields(Arc<Vec<(Box<str>, Value)>>);

impl Fields {
    /// Creates an empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no values.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of `name`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.position(name).ok().map(|index| &self.0[index].1)
    }

    /// Sets the value of `name`, and returns the previous one.
    pub fn insert(&mut self, name: impl Into<Box<str>>, value: Value) -> Option<Value> {
        let name = name.into();
        let index = self.position(&name);
        let list = Arc::make_mut(&mut self.0);
        match index {
            Ok(index) => Some(std::mem::replace(&mut list[index].1, value)),
            Err(index) => {
                list.insert(index, (name, value));
                None
            }
        }
    }

    /// Removes the value of `name`, and returns it.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        let index = self.position(name).ok()?;
        Some(Arc::make_mut(&mut self.0).remove(index).1)
    }

    /// Returns all names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }

    /// Returns the values, sorted by name.
    pub fn into_values(self) -> impl Iterator<Item = Value> {
        Arc::unwrap_or_clone(self.0).into_iter().map(|(_, value)| value)
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| (**other).cmp(name))
    }
}

/// Keeps the last value of each name.
impl<N: Into<Box<str>>> FromIterator<(N, Value)> for Fields {
    fn from_iter<I: IntoIterator<Item = (N, Value)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter();
        let mut list = Vec::with_capacity(pairs.size_hint().0);
        list.extend(pairs.map(|(name, value)| (name.into(), value)));
        if list.is_sorted_by(|(before, _): &(Box<str>, Value), (after, _)| before < after) {
            return Self(Arc::new(list));
        }
        list.sort_by(|(before, _), (after, _)| before.cmp(after));
        list.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                std::mem::swap(later, earlier);
            }
            is_same
        });
        Self(Arc::new(list))
    }
}

impl<N: Into<Box<str>>> Extend<(N, Value)> for Fields {
    fn extend<I: IntoIterator<Item = (N, Value)>>(&mut self, pairs: I) {
        for (name, value) in pairs {
            self.insert(name, value);
        }
    }
}

impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (name, value) in self.iter() {
            map.serialize_entry(name, value)?;
        }
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(fields: &Fields) -> Vec<(&str, &Value)> {
        fields.iter().collect()
    }

    #[test]
    fn fields_are_sorted_and_unique() {
        let made: Fields = [("b", 1), ("a", 2), ("b", 3), ("c", 4), ("a", 5)]
            .map(|(name, number)| (name, Value::Int(number)))
            .into_iter()
            .collect();
        let expected = [("a", &Value::Int(5)), ("b", &Value::Int(3)), ("c", &Value::Int(4))];
        assert_eq!(names(&made), expected);
        assert_eq!((made.get("b"), made.get("d")), (Some(&Value::Int(3)), None));
    }

    #[test]
    fn clone_is_independent_of_original() {
        let mut first = Fields::new();
        assert_eq!(first.insert("key", Value::Int(1)), None);
        let copy = first.clone();
        assert_eq!(first.insert("key", Value::Int(2)), Some(Value::Int(1)));
        assert_eq!(first.insert("a", Value::Null), None);
        assert_eq!(names(&copy), [("key", &Value::Int(1))]);
        assert_eq!(names(&first), [("a", &Value::Null), ("key", &Value::Int(2))]);
        assert_eq!(first.remove("a"), Some(Value::Null));
        assert_eq!(first.remove("a"), None);
        assert_eq!(first.into_values().collect::<Vec<_>>(), [Value::Int(2)]);
    }
}
