//! Recognizes a failure in a baseline or in an `[[accepted]]` entry, also after the campaign's file was edited.
//!
//! The ID of a failure ends with the requested faults, and its system is the value of `--system`. Both can change while
//! the bug stays the same, so the faults are ignored here, and a system file is also known by its system's name.

use std::path::{Component, Path};

use tribunal_history::campaign::{Accepted, CampaignPlan, CampaignSummary, CaseSummary, SeenFailure};

use super::stored::{FormerIds, starts_with_fault};
use super::summary::system_of;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};

/// Returns true if `id` is a lost write that only the final reads have shown, and `known` is a lost write too. Which
/// check sees a loss first is a matter of chance.
fn is_known_lost_write(known: &FailureId, id: &FailureId) -> bool {
    known.is_lost_write() && id.is_lost_write() && id.property() == BuiltInProperty::Durability.id()
}

/// Returns true if `failure`, which had the `former` IDs, is a recurrence of the failure `known` of a baseline.
pub(super) fn is_same_failure(
    known: &SeenFailure,
    has_exact_id: bool,
    failure: &SeenFailure,
    former: &FormerIds,
) -> bool {
    let [(known_id, _), (id, _)] = [known, failure].map(|one| FailureId::with_faults(&one.id));
    let mut names = [&id].into_iter().chain(former.synonyms());
    names.any(|name| *name == known_id)
        || is_known_lost_write(&known_id, &id)
        || former.include_with_plain_site(known)
        || !has_exact_id && former.include(known, &id)
}

/// Returns true if an `[[accepted]]` entry matches a failure of a campaign with these cases.
pub(super) fn matches_accepted_entry(
    accepted: &Accepted,
    failure: &SeenFailure,
    former: &FormerIds,
    cases: &[CaseSummary],
) -> bool {
    let entry = accepted.failure.as_str();
    let (id, faults) = FailureId::with_faults(&failure.id);
    let (entry_id, last) = FailureId::with_faults(entry);
    let is_named = [&id].into_iter().chain(former.synonyms()).any(|name| {
        let is_prefix = format!("{name}/{faults}/").starts_with(&format!("{entry}/"));

        // The entry may be a prefix, whose last part is not a list of faults and must not be ignored.
        is_prefix || entry_id == *name && starts_with_fault(last)
    });

    let is_its_system = |wanted: &String| {
        is_same_path(wanted, &failure.system)
            || system_name(&failure.system, cases)
                .and_then(|name| name.strip_prefix(wanted.as_str()))
                .is_some_and(|version| version.is_empty() || version.starts_with([' ', ',']))
    };
    let is_loss = is_known_lost_write(&FailureId::from(entry.to_owned()), &id);
    (is_named || is_loss || former.are_named_by(entry, faults)) && accepted.system.as_ref().is_none_or(is_its_system)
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
        !seen.any(|failure| {
            let mut former = FormerIds::default();
            former.add(&FailureId::with_faults(&failure.id).0, &failure.property, None);
            failure.accepted.as_ref() == Some(accepted)
                || matches_accepted_entry(accepted, failure, &former, &summary.cases)
        })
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
