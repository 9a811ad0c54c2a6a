//! Tells the failures of a search apart by the faults that they need.
//!
//! One symptom can have several causes. If replicas diverge without any fault under one workload, and after kills under
//! another, there are two bugs. So each occurrence records the classes of fault that came before it, in the last part of
//! its ID: `members-agree/members-differ/delay-kill.register`. An occurrence with fewer faults explains one with more, and
//! those that no other explains are the causes.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::campaign::Failure;
use tribunal_history::{AnomalyClass, FaultKind};

use super::journal::SmallestTest;
use crate::batch::plan::sanitize_name;

/// The last part of the ID of a symptom that has only one cause.
pub(super) const ANY_FAULTS: &str = "all";

const NO_FAULTS: &str = "none";

/// The symptom of replicas that differ.
pub(super) const DIVERGENCE: &str = "members-agree/members-differ";

/// Returns the class of a fault, or `None` for ordinary work. The classes are coarse, because a pause and a partition expose
/// the same bugs.
fn fault_class(kind: FaultKind) -> Option<&'static str> {
    match kind.group() {
        "maintenance" => None,
        "kill" | "restart" => Some("kill"),
        "disk" | "folder" if kind != FaultKind::SlowSync => Some("disk"),
        _ => Some("delay"),
    }
}

/// Returns the last part of the ID of an occurrence after these faults.
pub(super) fn fault_suffix(faults: impl Iterator<Item = FaultKind>, workload: &str) -> String {
    let classes = faults.filter_map(fault_class).sorted().dedup();
    format!(
        "{}.{}",
        classes.pad_using(1, |_| NO_FAULTS).join("-"),
        sanitize_name(workload)
    )
}

/// The parts of an ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FailureOccurrence<'a> {
    pub id: &'a str,
    pub symptom: &'a str,
    faults: BTreeSet<&'a str>,
    /// `None` if the symptom alone names the cause, as the message of a crash does.
    workload: Option<&'a str>,
}

impl<'a> FailureOccurrence<'a> {
    pub(crate) fn from_id(id: &'a str) -> Self {
        let (symptom, last) = id.rsplit_once('/').unwrap_or((id, ""));
        let (faults, workload) = last.split_once('.').unzip();
        let faults = faults.into_iter().flat_map(|list| list.split('-'));
        Self {
            id,
            symptom,
            faults: faults.filter(|class| *class != NO_FAULTS).collect(),
            workload,
        }
    }

    pub(crate) fn needs_no_fault(&self) -> bool {
        self.workload.is_some() && self.faults.is_empty()
    }

    /// Returns true if a kill came before it, or if its ID does not record the faults.
    pub(crate) fn may_need_kill(&self) -> bool {
        self.workload.is_none() || self.faults.contains("kill")
    }

    pub(crate) fn may_need_disk_fault(&self) -> bool {
        self.faults.contains("disk")
    }

    pub(crate) fn is_stale_read(&self) -> bool {
        self.anomaly() == AnomalyClass::StaleRead.name()
    }

    /// Each promise of a watch has code of its own, while one lost write shows as several anomalies.
    fn is_watch_anomaly(&self) -> bool {
        self.anomaly().starts_with("watch-")
    }

    fn anomaly(&self) -> &str {
        self.symptom.split('/').nth(1).unwrap_or_default()
    }

    /// Returns true if `other` had everything that this one had. Without faults, the requests are the cause, unless
    /// the anomaly names it.
    fn explains(&self, other: &FailureOccurrence<'_>) -> bool {
        self.symptom == other.symptom
            && self.faults.is_subset(&other.faults)
            && (!self.needs_no_fault() || self.workload == other.workload || self.is_watch_anomaly())
    }

    /// Returns true if both could come from one bug.
    fn may_share_a_bug(&self, other: &FailureOccurrence<'_>) -> bool {
        let are_watches = self.is_watch_anomaly() && other.is_watch_anomaly();
        let has_faults_in_common = self.faults == other.faults || !self.faults.is_disjoint(&other.faults);
        self.workload.and(other.workload).is_none()
            || has_faults_in_common && (!are_watches || self.anomaly() == other.anomaly())
    }
}

/// The distinct occurrences so far.
#[derive(Debug, Default)]
pub(super) struct FailureCauses {
    seen: Vec<String>,
    /// Those that no simpler cause explains, the simplest first.
    causes: Vec<String>,
    /// The crashes and divergences that some test has shown without a clearer failure.
    independent: BTreeSet<String>,
}

impl FailureCauses {
    /// Returns true if an occurrence would say nothing new.
    pub(crate) fn explains(&self, id: &str) -> bool {
        self.iter().any(|known| known.explains(&FailureOccurrence::from_id(id)))
    }

    /// Adds the failures of a test. The first is the clearest.
    pub(crate) fn add_test<'a>(&mut self, ids: impl Iterator<Item = &'a String>) {
        for (index, id) in ids.enumerate() {
            self.add(id);
            let occurrence = FailureOccurrence::from_id(id);
            if index == 0 && (occurrence.symptom == DIVERGENCE || occurrence.workload.is_none()) {
                self.independent.insert(id.clone());
            }
        }
    }

    fn add(&mut self, id: &str) {
        if self.seen.iter().any(|known| known == id) {
            return;
        }
        self.seen.push(id.to_owned());
        self.seen.sort_by_key(|id| FailureOccurrence::from_id(id).faults.len());

        // A new cause can explain an old one without explaining all that the old one did, so this starts over.
        self.causes.clear();
        for id in &self.seen {
            if !self.explains(id) {
                self.causes.push(id.clone());
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = FailureOccurrence<'_>> {
        self.causes.iter().map(|id| FailureOccurrence::from_id(id))
    }

    pub(crate) fn cause_of<'a>(&'a self, id: &'a str) -> FailureOccurrence<'a> {
        let occurrence = FailureOccurrence::from_id(id);
        self.iter()
            .find(|known| known.explains(&occurrence))
            .unwrap_or(occurrence)
    }

    pub(crate) fn have_same_cause(&self, one: &str, other: &str) -> bool {
        self.cause_of(one) == self.cause_of(other)
    }

    pub(crate) fn may_share_a_bug(&self, one: &str, other: &str) -> bool {
        self.cause_of(one).may_share_a_bug(&self.cause_of(other))
    }

    /// Returns the ID under which the result lists an occurrence. It names faults only to tell causes apart.
    pub(crate) fn listed_id(&self, id: &str) -> String {
        let cause = self.cause_of(id);
        let Some(workload) = cause.workload else {
            return cause.id.to_owned();
        };
        let last = match self.iter().filter(|other| other.symptom == cause.symptom).count() {
            0 | 1 => ANY_FAULTS.to_owned(),
            _ if cause.needs_no_fault() => format!("{NO_FAULTS}-{workload}"),
            _ => cause.faults.iter().join("-"),
        };
        format!("{}/{last}", cause.symptom)
    }

    /// Returns the best of the journal's examples for each cause, by its listed ID.
    pub(crate) fn smallest_tests(&self, examples: Vec<SmallestTest>) -> BTreeMap<String, SmallestTest> {
        let mut smallest = BTreeMap::new();
        for test in examples {
            let id = self.listed_id(&test.failure);
            if smallest.get(&id).is_none_or(|known| test.replaces(known)) {
                smallest.insert(id, test);
            }
        }
        smallest
    }

    /// A run takes all its findings for symptoms of the first. This corrects that with what the other tests have shown.
    pub(crate) fn separate_unrelated_failures(&self, failures: &mut [Failure]) {
        // Replicas that differ without any fault give wrong responses of every kind.
        let mut causes = failures.iter().map(|failure| (&failure.id, self.cause_of(&failure.id)));
        let root = causes.find(|(_, cause)| cause.symptom == DIVERGENCE && cause.needs_no_fault());
        if let Some(root) = root.map(|(id, _)| id.clone()) {
            for failure in failures
                .iter_mut()
                .filter(|one| FailureOccurrence::from_id(&one.id).workload.is_some())
            {
                failure.after = Some(root.clone()).filter(|root| *root != failure.id);
            }
            return;
        }

        let mut separated: Vec<String> = Vec::new();
        for failure in failures {
            let Some(first) = failure.after.take() else { continue };
            if self.independent.iter().any(|id| self.have_same_cause(id, &failure.id)) {
                continue;
            }
            let mut clearer = std::iter::once(&first).chain(&separated);
            failure.after = clearer.find(|id| self.may_share_a_bug(id, &failure.id)).cloned();
            if failure.after.is_none() {
                separated.push(failure.id.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::PropertyClass;

    use super::*;

    fn causes(ids: &[&str]) -> FailureCauses {
        let mut causes = FailureCauses::default();
        ids.iter().for_each(|id| causes.add(id));
        causes
    }

    #[test]
    fn failures_are_grouped_by_required_fault_set() {
        for (seen, expected) in [
            (["a/delay-kill.set", "a/kill.list", "a/kill.set"], "a/all"),
            (["a/delay.set", "a/kill.set", "a/none.set"], "a/all"),
            (["a/delay-kill.set", "a/delay.set", "a/kill.set"], "a/delay a/kill"),
            (["a/kill.list", "a/none.list", "a/kill.set"], "a/kill a/none-list"),
            (["a/all", "a/kill.set", "harness"], "a/all harness"),
        ] {
            for order in seen.into_iter().permutations(3) {
                let causes = causes(&order);
                let listed = seen.iter().map(|id| causes.listed_id(id)).sorted().dedup().join(" ");
                assert_eq!(listed, expected, "{order:?}");
            }
        }
    }

    /// Returns the index of the failure that each one of a run follows, after a test with the failure `earlier`.
    fn cause_indices<const N: usize>(earlier: &str, ids: [&str; N]) -> [Option<usize>; N] {
        let mut failures = ids.map(|id| Failure {
            id: id.to_owned(),
            property: "x".to_owned(),
            class: PropertyClass::Safety,
            sentence: String::new(),
            after: (id != ids[0]).then(|| ids[0].to_owned()),
        });
        let mut causes = FailureCauses::default();
        causes.add_test([earlier.to_owned()].iter());
        causes.separate_unrelated_failures(&mut failures);
        failures.map(|failure| ids.iter().position(|id| Some(*id) == failure.after.as_deref()))
    }

    #[test]
    fn fault_free_anomaly_is_not_treated_as_cause_of_others() {
        let ids = [
            "x/stale-read/kill.set",
            "x/lost-write/kill.set",
            "x/lost-update/kill.set",
        ];
        assert_eq!(cause_indices("x/stale-read/kill.set", ids), [None, Some(0), Some(0)]);
        assert_eq!(cause_indices("x/stale-read/none.set", ids), [None, None, Some(1)]);
    }

    #[test]
    fn divergence_is_a_symptom_only_if_it_never_occurs_alone() {
        let ids = ["x/lost-write/kill.set", &format!("{DIVERGENCE}/kill.set")];
        assert_eq!(cause_indices(ids[0], ids), [None, Some(0)]);
        assert_eq!(cause_indices(ids[1], ids), [None, None]);
        assert_eq!(cause_indices(&format!("{DIVERGENCE}/none.set"), ids), [Some(1), None]);
    }
}
