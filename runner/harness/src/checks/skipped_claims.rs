//! The claims under `search.tolerates` that need a test of their own, in a run that does not include that test.

use tribunal_history::report::FaultSummary;
use tribunal_history::text::listed;

use crate::config::spec::RunSpec;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// Returns an untested property for each such claim. It is named in the headline, and does not change the exit code.
pub(super) fn properties(spec: &RunSpec) -> Vec<Assessed> {
    // A search leaves each claim to a few of its tests.
    if spec.config.is_part_of_search {
        return Vec::new();
    }

    let table = &spec.checks.extensions.search;
    let claims = [
        (
            table.tolerates_slow_links && spec.config.bandwidth.is_none(),
            BuiltInProperty::SlowLinks,
            "use --bandwidth",
        ),
        (
            table.tolerates_partial_partitions && !spec.config.partial_partitions,
            BuiltInProperty::PartialPartitions,
            "use --partial-partitions",
        ),
    ];
    let gap = || Assessment::untested("the system file claims this, but the run does not test it");
    let skipped = claims.into_iter().filter(|(is_skipped, ..)| *is_skipped);
    skipped
        .map(|(_, built_in, remedy)| built_in.property(gap().with_remedy(remedy)))
        .collect()
}

/// Returns the property that names the tables and claims of a system file that no fault of this run has used.
pub(super) fn unused_property(spec: &RunSpec, faults: &[FaultSummary]) -> Option<Assessed> {
    let is_used = |group: &str| {
        faults
            .iter()
            .any(|fault| fault.effective && fault.kind.group() == group)
    };
    let claims = |group: &str| spec.faults_claimed_for_walk().iter().any(|kind| kind.group() == group);
    let declared = [
        (
            "membership",
            spec.system.declares(|file| file.has_membership()),
            "`[membership]`",
        ),
        ("clock", claims("clock"), "the claim about clocks"),
        (
            "folder",
            spec.checks.extensions.search.tolerates_data_loss,
            "`tolerates.data_loss`",
        ),
        ("disk", claims("disk"), "`tolerates.disk_errors`"),
    ];

    let unused = declared
        .into_iter()
        .filter(|(group, is_declared, _)| *is_declared && !is_used(group));
    let names = Vec::from_iter(unused.map(|(.., name)| name));
    (!names.is_empty() && !spec.config.is_part_of_search).then(|| {
        let gap = Assessment::untested(format!("no fault has used {}", listed(names)));
        BuiltInProperty::Declarations.property(gap.with_remedy("run a longer majority-walk, or a search"))
    })
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;
    use crate::config::extensions::Extensions;
    use crate::fixtures::{describe, resolved_with};
    use crate::verdict::untested::describe_untested;

    #[test]
    fn declared_table_that_no_fault_has_used_is_named() {
        let spec = |has_table| {
            let table = if has_table {
                "membership = { add = 'add', remove = 'remove' }"
            } else {
                ""
            };
            let spec = resolved_with(Extensions::default(), &[], |machine| {
                describe(machine, table);
            });
            spec.expect("valid flags")
        };
        assert!(unused_property(&spec(false), &[]).is_none());

        let unused = unused_property(&spec(true), &[]).expect("a gap");
        assert!(unused.detail().contains("`[membership]`"), "{unused:?}");
        BuiltInProperty::Declarations.assert_expected_outcomes([unused]);
    }

    #[test]
    fn skipped_claims_are_named_as_not_tested() {
        for (flag, expected) in [
            ("--time-limit=5s", "; not tested: slow links, partial partitions"),
            ("--partial-partitions", "; not tested: slow links"),
            ("--bandwidth=64KiB", "; not tested: partial partitions"),
        ] {
            let mut extensions = Extensions::default();
            extensions.search.tolerates_slow_links = true;
            extensions.search.tolerates_partial_partitions = true;
            let spec = resolved_with(extensions, &[flag], |_| {}).expect("valid flags");

            let skipped = properties(&spec);
            assert!(skipped.iter().all(|one| one.verdict() == Outcome::Vacuous), "{flag}");
            assert_eq!(describe_untested(&skipped, ""), expected);
        }
    }
}
