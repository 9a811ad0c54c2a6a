//! A list, updated by all later events, equals the contents of the store.
//!
//! This is how Kubernetes' API server and every informer keep their caches. A view continues with the next watch that
//! starts where the last one ended.
//!
//! Source: `staging/src/k8s.io/apiserver/pkg/storage/etcd3/watcher.go` in Kubernetes, which lists and then watches from
//! the list's revision on. Evidence: ranges of the same keys at revisions that the view passes.

use std::collections::BTreeMap;

use tribunal_history::Value;

use super::GuaranteeViolation;
use super::read::{KnownChanges, RangeSnapshot, Watch};

/// The values by key.
type ValuesByKey = BTreeMap<String, Value>;

/// Returns the first list that differs from the view of each watch, with the index of the watch, and the number of
/// lists compared.
pub(super) fn compare_watch_views_with_lists(
    watches: &[Watch],
    known: &KnownChanges,
) -> (Vec<(usize, GuaranteeViolation)>, usize) {
    let mut order: Vec<usize> = (0..watches.len()).collect();
    order.sort_by_key(|index| watches[*index].first);
    let mut lists: Vec<&RangeSnapshot> = known.lists.iter().collect();
    lists.sort_by_key(|list| list.revision);
    // Views by their range and the revision up to which they are complete. Each list is also a view.
    let mut views: BTreeMap<(&str, &str, i64), ValuesByKey> = BTreeMap::new();
    for list in &lists {
        let key = (list.range.key.as_str(), list.range.end.as_str(), list.revision);
        views.entry(key).or_insert_with(|| list.values.clone());
    }
    let mut found = Vec::new();
    let mut compared = 0;
    for index in order {
        let watch = &watches[index];
        let key = watch.range.key.as_str();
        let end = watch.range.end.as_str();
        if watch.without != [false; 2] || watch.is_cut {
            continue;
        }
        let Some(mut view) = views.get(&(key, end, watch.first - 1)).cloned() else {
            continue;
        };
        let from = lists.partition_point(|list| list.revision < watch.first);
        let mut later = lists[from..].iter().filter(|list| list.range == watch.range).peekable();
        let mut last = None;
        let mut compare = |view: &ValuesByKey, until: i64| {
            while let Some(list) = later.next_if(|list| list.revision < until) {
                compared += 1;
                if let Some(difference) = describe_first_difference(view, &list.values) {
                    let at = list.revision;
                    let what = format!(
                        "diverged from the store: after its events were applied to the initial list, \
                         {difference} at revision {at}"
                    );
                    return Some(GuaranteeViolation::shown_by(list.operation, at, what));
                }
            }
            None
        };
        let broken = watch.events().find_map(|event| {
            let broken = compare(&view, event.revision);
            match &event.value {
                Some(value) => view.insert(event.key.clone(), value.clone()),
                None => view.remove(&event.key),
            };
            last = Some(event.revision);
            broken
        });
        let Some(last) = last else { continue };
        match broken.or_else(|| compare(&view, last + 1)) {
            Some(broken) => found.push((index, broken)),
            None => {
                views.entry((key, end, last)).or_insert(view);
            }
        }
    }
    (found, compared)
}

/// Describes the first key that differs between a view and the store.
fn describe_first_difference(view: &ValuesByKey, store: &ValuesByKey) -> Option<String> {
    let is = |value: Option<&Value>| value.map_or_else(|| "absent".to_owned(), Value::to_string);
    let mut keys = view.keys().chain(store.keys());
    let key = keys.find(|key| view.get(*key) != store.get(*key))?;
    Some(format!(
        "{key} was {}, but the store had {}",
        is(view.get(key)),
        is(store.get(key))
    ))
}
