//! What the runner knows about the bugs that `--defect` plants in the bundled store.

#[cfg(feature = "bundled")]
use tribunal_store::defect::{Defect, Defects, TimingDefect, UnknownDefect};

/// Returns the workload that shows the first of these bugs that needs a particular one.
#[cfg(feature = "bundled")]
pub(crate) fn workload_for_defects(names: &[String]) -> Option<&'static str> {
    names.iter().find_map(|name| name.parse::<Defect>().ok()?.workload())
}

/// Rejects a bug that acts only on requests that `workload` does not send, or that only a simulation can provoke.
#[cfg(feature = "bundled")]
pub(crate) fn require_reachable(names: &[String], workload: &str, is_simulated: bool) -> anyhow::Result<()> {
    let program = crate::support::program::program();
    for defect in names.iter().filter_map(|name| name.parse::<Defect>().ok()) {
        // The other workloads may watch, lock or compact, above all those of users.
        if let Some(needed) = defect.workload().filter(|_| workload == "register") {
            anyhow::bail!(
                "{defect} has no effect on reads and writes; use `{program} run --defect {defect} -w {needed}`"
            );
        }
        anyhow::ensure!(
            is_simulated || defect != Defect::OtherPastKept,
            "{defect} needs older copies of data directories; use `{program} simulate --defect {defect} --old-copies`"
        );
    }
    Ok(())
}

/// Returns true if one of these bugs shows only under partial partitions.
#[cfg(feature = "bundled")]
pub(crate) fn needs_partial_partitions(names: &[String]) -> bool {
    partition_defect(names).is_some()
}

/// Returns the one timing defect that an ordinary simulation can plant, if it is among these.
#[cfg(feature = "bundled")]
pub(crate) fn partition_defect(names: &[String]) -> Option<TimingDefect> {
    let defect = TimingDefect::OldLeaderBlocksMajority;
    names.iter().any(|name| name == defect.name()).then_some(defect)
}

/// Parses the names of a simulation's bugs, apart from that of [`partition_defect`].
#[cfg(feature = "bundled")]
pub(crate) fn parse_simulated(names: &[String]) -> Result<Defects, UnknownDefect> {
    let others = names
        .iter()
        .filter(|name| *name != TimingDefect::OldLeaderBlocksMajority.name());
    others.map(|name| name.parse()).collect()
}

/// Returns an error if the store has no bug of one of these names.
#[cfg(feature = "bundled")]
pub(crate) fn check_names(names: &[String]) -> anyhow::Result<()> {
    let mut others = names.iter().filter(|name| TimingDefect::named(name).is_none());
    Ok(others.try_for_each(|name| name.parse::<Defect>().map(drop))?)
}

/// Returns the commands that find a planted bug.
#[cfg(feature = "bundled")]
pub(crate) fn detection_commands(name: &str) -> Option<String> {
    let program = crate::support::program::program();
    if TimingDefect::named(name) == Some(TimingDefect::OldLeaderBlocksMajority) {
        return Some(format!("`{program} run --defect {name} --nodes 5`"));
    } else if TimingDefect::named(name).is_some() {
        return Some(format!("`{program} run --defect {name} --bandwidth 64KiB`"));
    }

    let defect = name.parse::<Defect>().ok()?;
    let copies = match defect {
        Defect::OtherPastKept => " --old-copies",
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
pub(crate) fn require_reachable(_: &[String], _: &str, _: bool) -> anyhow::Result<()> {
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
