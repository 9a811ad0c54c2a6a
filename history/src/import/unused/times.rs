//! Unused fields whose values behave like the start and the end of operations, in a file that seems to have only completions.

use std::collections::BTreeMap;

use super::super::ambiguity::{Ambiguity, Effect};
use super::super::clock::RecordedTime;
use super::super::edn::{Edn, Position};
use super::super::fields::{FieldId, FieldTable, RowCells};
use super::super::mapping::{Mapping, Section};
use super::super::reading::Who;
use super::super::vocabulary::FieldRole;
use super::{CANDIDATES_MAX, REMEMBERED_MAX, field_phrase, ignored_field};

/// The pairs of fields that all successful operations so far agree with.
#[derive(Debug, Default)]
pub(in super::super) struct TimeCandidates {
    pairs: Vec<Pair>,
    rows: usize,
}

#[derive(Debug)]
struct Pair {
    first: Position,
    start: FieldId,
    end: FieldId,
    /// True if an operation took time.
    has_duration: bool,
    last_ends: BTreeMap<Who, f64>,
}

impl TimeCandidates {
    /// Records an invocation, after which the file needs no other times.
    pub(crate) fn record_invocation(&mut self) {
        self.pairs.clear();
        self.rows = REMEMBERED_MAX;
    }

    /// Records a successful completion.
    pub(crate) fn record(&mut self, at: Position, who: &Who, cells: &RowCells) {
        if self.rows >= REMEMBERED_MAX {
            return;
        }
        // A name such as `ret` suggests a result.
        let all = cells.unused().chain(cells.cell(FieldRole::Output));
        let times = all.filter_map(|(id, value)| Some((id, as_time(value)?)));
        let times: BTreeMap<FieldId, f64> = times.take(CANDIDATES_MAX).collect();

        if self.rows == 0 {
            let pairs = times
                .keys()
                .flat_map(|start| times.keys().map(move |end| (*start, *end)));
            self.pairs.extend(pairs.map(|(start, end)| Pair {
                first: at,
                start,
                end,
                has_duration: false,
                last_ends: BTreeMap::new(),
            }));
        }
        self.rows += 1;
        self.pairs.retain_mut(|pair| {
            let (Some(&start), Some(&end)) = (times.get(&pair.start), times.get(&pair.end)) else {
                return false;
            };
            pair.has_duration |= start < end;
            let previous = pair.last_ends.insert(who.clone(), end).filter(|_| *who != Who::Nobody);
            start <= end && previous.is_none_or(|previous| previous <= start)
        });
    }

    pub(super) fn ambiguities<'a>(&'a self, fields: &'a FieldTable) -> impl Iterator<Item = Ambiguity> {
        let pairs = self.pairs.iter().filter(|pair| pair.has_duration && self.rows > 1);
        pairs.filter_map(|pair| {
            let [start, end] = [pair.start, pair.end].map(|id| &fields[id]);
            let mut mapping = Mapping::of(Section::Fields, &start.path, FieldRole::Start.name());
            mapping.insert(Section::Fields, &end.path, FieldRole::End.name());

            let may = format!("be the start of the operation, and {:?} its end", end.path);
            let ambiguity = ignored_field(start, pair.first, &may)
                .or_mapping(Effect::Changes, FieldRole::Start.name(), mapping)
                .covering([start, end].map(field_phrase));
            (!start.is_stated && !end.is_stated).then_some(ambiguity)
        })
    }
}

fn as_time(value: &Edn) -> Option<f64> {
    let as_date = || RecordedTime::parse(value, None).map(|time| time.ns as f64);
    match value {
        Edn::Int(number) => Some(*number as f64),
        Edn::Text(text) | Edn::Other(text) => text.parse().ok().or_else(as_date),
        _ => None,
    }
}
