//! Phantoms: anomalies of transactions in which the read of a range misses a row.
//!
//! A range over known keys is recorded as one read of each key. In the invocation, such a read has [`RANGE_READ`] in the
//! place of its value, as in `["r", "x", "range"]`.

use crate::finding::DependencyKind;
use crate::{AnomalyClass, DrawnOperation, Finding, Value};

/// The marker of a read that is part of a range.
pub const RANGE_READ: &str = "range";

/// A kind of phantom, as in Hermitage. Its finding has the class of the same anomaly on single keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Phantom {
    /// Predicate-many-preceders: two reads of a range in one transaction return different rows.
    Pmp,
    /// Write skew in which a range lacks a row that another transaction inserts.
    G2,
}

impl Phantom {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Pmp, Self::G2];

    /// Returns the kind of phantom that a finding shows, if any.
    pub fn of(finding: &Finding) -> Option<Self> {
        match finding.class {
            AnomalyClass::Internal => {
                let rows = row_presence_by_step(finding.operations.first()?, finding.key.as_ref()?);
                let differs = |pair: &[Option<bool>]| matches!(pair, [Some(one), Some(next)] if one != next);
                rows.windows(2).any(differs).then_some(Self::Pmp)
            }
            AnomalyClass::G2Item => {
                let missed = finding
                    .cycle()
                    .iter()
                    .filter(|one| one.edge.kind == DependencyKind::ReadWrite);
                let mut first_reads = missed.filter_map(|one| {
                    *row_presence_by_step(finding.operations.get(one.operation)?, one.edge.key.as_ref()?).first()?
                });
                first_reads.any(|has_row| !has_row).then_some(Self::G2)
            }
            _ => None,
        }
    }

    /// Returns the name for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::Pmp => "phantom read (PMP)",
            Self::G2 => "write skew on a range (G2)",
        }
    }
}

/// Returns the name of a finding's anomaly for people.
pub fn title(finding: &Finding) -> &'static str {
    Phantom::of(finding).map_or(finding.class.title(), Phantom::title)
}

/// Returns an item for each step of a transaction on a key. For the read of a range, it is true if the row was present.
fn row_presence_by_step(operation: &DrawnOperation, key: &str) -> Vec<Option<bool>> {
    let [requested, returned] =
        [&operation.input, &operation.output].map(|steps| steps.as_elements().unwrap_or_default());
    let steps = requested.iter().zip(returned).filter_map(|(request, result)| {
        let ([function, own, marker], [_, _, value]) = (request.as_elements()?, result.as_elements()?) else {
            return None;
        };
        let is_range = function.as_text() == Some("r") && marker.as_text() == Some(RANGE_READ);
        let is_present = !value.is_null() && value.as_elements().is_none_or(|list: &[Value]| !list.is_empty());
        (own.to_string() == key).then_some(is_range.then_some(is_present))
    });
    steps.collect()
}
