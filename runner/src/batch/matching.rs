//! Recognizes a failure in a baseline or in an `[[accepted]]` entry, also after the campaign's file was edited.
//!
//! The ID of a failure ends with the requested faults, and its system is the value of `--system`. Both can change while
//! the bug stays the same, so the faults are ignored here, and a system file is also known by its system's name.

use std::path::{Component, Path};

use tribunal_history::campaign::{Accepted, CampaignPlan, CampaignSummary, CaseSummary, SeenFailure};
use tribunal_history::{AnomalyClass, FaultKind};
use tribunal_reports::outage;

use super::summary::system_of;
use crate::verdict::BuiltInProperty;

/// Returns the ID of a failure without its last part, the requested faults.
fn strip_fault_suffix(id: &str) -> &str {
    id.rsplit_once('/').map_or(id, |(rest, _)| rest)
}

/// Returns true if `stem` is the ID without its faults. Earlier releases named no cause of an outage, apart from the file
/// of a panic, so such a stem stands for all the other causes.
fn has_stem(id: &str, stem: &str) -> bool {
    let own = strip_fault_suffix(id);
    let is_any_cause = |(property, cause): (&str, &str)| property == stem && !cause.ends_with("_rs");
    own == stem || outage::PROPERTIES.contains(&stem) && own.split_once('/').is_some_and(is_any_cause)
}

pub(crate) fn is_lost_write(id: &str) -> bool {
    id.split('/').nth(1) == Some(AnomalyClass::LostWrite.name())
}

/// Returns true if `id` is a lost write that only the final reads have shown, and `known` is a lost write too. Which
/// check sees a loss first is a matter of chance.
fn is_known_lost_write(known: &str, id: &str) -> bool {
    is_lost_write(known) && is_lost_write(id) && id.split('/').next() == Some(BuiltInProperty::Durability.id())
}

/// Returns true if `id` is a recurrence of the failure `known` of a baseline.
pub(super) fn is_same_failure(known: &str, id: &str) -> bool {
    has_stem(id, strip_fault_suffix(known)) || is_known_lost_write(known, id)
}

/// Returns true if an `[[accepted]]` entry matches a failure of a campaign with these cases.
pub(super) fn matches_accepted_entry(accepted: &Accepted, failure: &SeenFailure, cases: &[CaseSummary]) -> bool {
    let rest = failure.id.strip_prefix(accepted.failure.as_str());
    let is_prefix = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    // The entry may be a prefix, whose last part is not a list of faults and must not be ignored.
    let has_other_faults = accepted
        .failure
        .rsplit_once('/')
        .is_some_and(|(rest, last)| is_fault_list(last) && has_stem(&failure.id, rest));
    let is_earlier_id = failure
        .id
        .rsplit_once('/')
        .zip(accepted.failure.rsplit_once('/'))
        .is_some_and(|((_, faults), (stem, last))| faults == last && has_stem(&failure.id, stem));
    let is_its_system = |wanted: &String| {
        is_same_path(wanted, &failure.system)
            || system_name(&failure.system, cases)
                .and_then(|name| name.strip_prefix(wanted.as_str()))
                .is_some_and(|version| version.is_empty() || version.starts_with([' ', ',']))
    };
    (is_prefix || is_earlier_id || has_other_faults || is_known_lost_write(&accepted.failure, &failure.id))
        && accepted.system.as_ref().is_none_or(is_its_system)
}

/// Returns the `--system` of `cases` that corresponds to `system` in the baseline: the same path, or else a system
/// file that has the same name and is not in the baseline, since it was probably moved.
pub(super) fn current_system<'a>(system: &'a str, baseline: &[CaseSummary], cases: &'a [CaseSummary]) -> &'a str {
    let systems = || cases.iter().map(|case| system_of(&case.flags));
    let moved = || {
        let name = system_name(system, baseline)?;
        systems().find(|other| system_name(other, cases) == Some(name) && system_name(other, baseline).is_none())
    };
    let same = systems().find(|other| is_same_path(other, system));
    same.or_else(moved).unwrap_or(system)
}

/// Returns a warning for each `[[accepted]]` entry that matches no failure. There are none while runs are missing,
/// since those might have the failure.
pub(super) fn unused_acceptances(plan: &CampaignPlan, summary: &CampaignSummary) -> Vec<String> {
    if plan.shard.of != 1 || summary.cases.iter().any(|case| case.runs < case.planned) {
        return Vec::new();
    }
    let is_unused = |accepted: &&Accepted| {
        let mut seen = summary.failures.iter().filter(|failure| failure.runs > 0);
        !seen.any(|failure| matches_accepted_entry(accepted, failure, &summary.cases))
    };
    let warning = |accepted: &Accepted| {
        let system = accepted.system.as_ref().map(|system| format!(" on system {system:?}"));
        format!(
            "the [[accepted]] entry for {:?}{} matches no failure; correct it, or remove it if the bug is fixed",
            accepted.failure,
            system.unwrap_or_default()
        )
    };
    plan.accepted.iter().filter(is_unused).map(warning).collect()
}

/// Returns the name that the runs of a system file reported. Other systems have none, so that `etcd` does not also
/// match `etcd:3.6.17`.
fn system_name<'a>(system: &str, cases: &'a [CaseSummary]) -> Option<&'a str> {
    let is_file = Path::new(system)
        .extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
    let has_run = |case: &&CaseSummary| is_file && system_of(&case.flags) == system && !case.system.is_empty();
    let name = cases.iter().find(has_run)?.system.as_str();

    // A file without a `name` is known by its directory.
    Some(
        name.split_once('/')
            .filter(|(_, file)| file.ends_with(".toml"))
            .map_or(name, |(directory, _)| directory),
    )
}

fn is_same_path(one: &str, other: &str) -> bool {
    // A baseline of an earlier release has the secrets in its options.
    let [one, other] = [one, other].map(tribunal_clients::redact_argument);
    let parts = |path| Path::new(path).components().filter(|part| *part != Component::CurDir);
    parts(&one).eq(parts(&other))
}

/// Returns true if a part of an ID starts with the name of a fault or of a group of faults.
fn is_fault_list(part: &str) -> bool {
    let names = FaultKind::ALL.into_iter().flat_map(FaultKind::selectors);
    let mut rests = names
        .chain(["all", "none", "delay"])
        .filter_map(|name| part.strip_prefix(name));
    rests.any(|rest| rest.is_empty() || rest.starts_with('-'))
}
