//! What the runner knows about the bugs that `--defect` plants in the bundled store.

#[cfg(feature = "bundled")]
use tribunal_store::defect::{Defect, Defects, UnknownDefect};

/// Returns the workload that shows the first of these bugs that needs a particular one.
#[cfg(feature = "bundled")]
pub(crate) fn workload_for_defects(names: &[String]) -> Option<&'static str> {
    names.iter().find_map(|name| name.parse::<Defect>().ok()?.workload())
}

/// Rejects a bug that acts only on requests that `workload` does not send, or that only a simulation can provoke.
#[cfg(feature = "bundled")]
pub fn require_reachable(names: &[String], workload: &str, is_simulated: bool) -> anyhow::Result<()> {
    let program = crate::support::program::program();
    for defect in names.iter().filter_map(|name| name.parse::<Defect>().ok()) {
        // The other workloads may watch, lock or compact, above all those of users.
        if let Some(needed) = defect.workload().filter(|_| workload == "register") {
            anyhow::bail!(
                "{defect} has no effect on reads and writes; use `{program} run --defect {defect} -w {needed}`"
            );
        }
        anyhow::ensure!(
            is_simulated || defect != Defect::DivergedStateKept,
            "{defect} needs older copies of data directories; use `{program} simulate --defect {defect} --old-copies`"
        );
        anyhow::ensure!(
            defect != Defect::OldClusterObeyed,
            "{defect} needs a restore from a snapshot; use `{program} simulate --defect {defect} --seeds 1..100`"
        );
    }
    Ok(())
}

/// Returns true if one of these bugs shows only under partial partitions.
#[cfg(feature = "bundled")]
pub(crate) fn needs_partial_partitions(names: &[String]) -> bool {
    names.iter().any(|name| name == Defect::OldLeaderBlocksMajority.name())
}

/// Parses the names of bugs.
#[cfg(feature = "bundled")]
pub(crate) fn parse(names: &[String]) -> Result<Defects, UnknownDefect> {
    names.iter().map(|name| name.parse()).collect()
}

/// Returns an error if the store has no bug of one of these names.
#[cfg(feature = "bundled")]
pub(crate) fn check_names(names: &[String]) -> anyhow::Result<()> {
    Ok(parse(names).map(drop)?)
}

/// Returns the commands that find a planted bug.
#[cfg(feature = "bundled")]
pub(crate) fn detection_commands(name: &str) -> Option<String> {
    let program = crate::support::program::program();
    let defect = name.parse::<Defect>().ok()?;
    let copies = match defect {
        Defect::OldLeaderBlocksMajority => return Some(format!("`{program} run --defect {defect} --nodes 5`")),
        Defect::FixedAppendDeadline => return Some(format!("`{program} run --defect {defect} --bandwidth 64KiB`")),
        Defect::DivergedStateKept => " --old-copies",
        _ => "",
    };
    let simulated = format!("`{program} simulate --defect {defect}{copies} --seeds 1..1000 --fail-fast`");
    Some(match defect.flags() {
        Some(flags) => format!("`{program} run --defect {defect} {flags}` or {simulated}"),
        None => simulated,
    })
}

#[cfg(not(feature = "bundled"))]
pub(crate) fn workload_for_defects(_: &[String]) -> Option<&'static str> {
    None
}

#[cfg(not(feature = "bundled"))]
pub fn require_reachable(_: &[String], _: &str, _: bool) -> anyhow::Result<()> {
    Ok(())
}

#[cfg(not(feature = "bundled"))]
pub(crate) fn needs_partial_partitions(_: &[String]) -> bool {
    false
}

#[cfg(not(feature = "bundled"))]
pub(crate) fn check_names(names: &[String]) -> anyhow::Result<()> {
    anyhow::ensure!(
        names.is_empty(),
        "--defect needs the feature `bundled` of tribunal-runner"
    );
    Ok(())
}

#[cfg(not(feature = "bundled"))]
pub(crate) fn detection_commands(_: &str) -> Option<String> {
    None
}
