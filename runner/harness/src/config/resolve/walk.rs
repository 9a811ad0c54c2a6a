//! Checks that a run can walk between majorities, and completes a default run with a walk and a final restart.

use std::time::Duration;

use crate::config::capabilities::DiskModel;
use tribunal_history::FaultKind;
use tribunal_history::text::listed;
use tribunal_nemesis::Exclusion;
use tribunal_nemesis::walk::{NAME, NODES_MIN};

use super::{Feature, RunRequest};
use crate::config::search_table::ToleranceAssumption;
use crate::config::spec::walk::time_with_walk;
use crate::config::spec::{OptionalFeature, RunSpec};

/// A store spends most of a walk on elections, so only this part of its time counts toward `--min-ok`.
const SERVING_SHARE: f64 = 0.1;

/// The shortest time limit with the whole default plan. Its walk has eight seconds, and the probes take about twelve.
const TIME_LIMIT_MIN: Duration = Duration::from_secs(20);

/// Runs after the faults and the triggers are resolved.
pub(super) fn resolve(spec: &mut RunSpec, request: &RunRequest<'_>) -> anyhow::Result<()> {
    if has_default_faults(spec, request) {
        complete_default_run(spec);
    }
    if !spec.has_walk() {
        return Ok(());
    }

    spec.available(Feature::Walk)?;
    // The walk upgrades each node itself, and goes on between them.
    spec.nemesis.kinds.remove(&FaultKind::Upgrade);
    if spec.config.min_ok.is_none() {
        let before = spec.walk_start().div_duration_f64(spec.time_limit);
        let share = before + (1.0 - before) * SERVING_SHARE;
        spec.checks.ok_min = ((spec.checks.ok_min as f64 * share) as u64).max(1);
    }
    Ok(())
}

/// Returns true if the run has faults, and only `--nemesis` could have chosen others.
fn has_default_faults(spec: &RunSpec, request: &RunRequest<'_>) -> bool {
    let config = &spec.config;
    let has_own_faults = !request.selection.faults.is_empty()
        || !spec.nemesis.triggers.is_empty()
        || spec.clients.workload.profile().default_faults.is_some();
    spec.kind.is_live() && !has_own_faults && !spec.nemesis.kinds.is_empty() && !config.is_part_of_search
}

/// A time limit changes only the length of the faults. The walk takes its usual share of it.
fn complete_default_run(spec: &mut RunSpec) {
    // A flag with its default value is left out of the command that repeats the run, which would then be another.
    for (flag, is_needed) in [
        ("nemesis", spec.config.nemesis.is_some() || spec.config.is_short_of_time),
        (
            "time-limit",
            spec.config.nemesis.is_none() && spec.config.time_limit.is_some(),
        ),
    ] {
        if is_needed && !spec.record.changed_flags.contains_key(flag) {
            spec.record.set_flag(flag, &spec.record.flags[flag].clone());
        }
    }

    // Nodes that Tribunal has not started may serve other users too.
    if spec.config.nemesis.is_some() || spec.system.may_hold_old_data {
        return;
    }

    let spares_leader = |exclusion: &Exclusion| exclusion.is_leader() && exclusion.fault().is_none();
    let walks = spec.available(Feature::Walk).is_ok() && !spec.nemesis.exclusions.iter().any(spares_leader);
    let restarts = spec.nemesis.kinds.contains(&FaultKind::Kill) && spec.may_kill_all() && spec.tolerates_its_kills();
    let probes = spec.usual_quorum_probes().filter(|_| spec.config.quorum.is_none());

    let is_too_short = spec.config.time_limit.is_some_and(|limit| limit < TIME_LIMIT_MIN);
    if spec.config.is_short_of_time || is_too_short {
        let parts = [
            (walks, "the majority walk"),
            (probes.is_some(), "the quorum probes"),
            (restarts && !spec.config.final_restart, "the final restart"),
        ];
        let parts = Vec::from_iter(parts.into_iter().filter(|(has, _)| *has).map(|(_, name)| name));
        let reason = match is_too_short {
            true => format!(
                "--time-limit leaves out {}; raise it to {TIME_LIMIT_MIN:?}",
                listed(&parts)
            ),
            false => format!("the budget leaves out {}; raise it", listed(&parts)),
        };
        if !parts.is_empty() {
            spec.mark_unavailable(OptionalFeature::BeyondLimit, &reason);
        }
        return;
    }

    let mut additions = Vec::new();
    if spec.clients.workload.profile().supports_pile_ups && !spec.clients.limits.binds_keys {
        spec.config.write_once_keys = true;
        additions.push(("write-once-keys", true.to_string()));
    }
    if restarts {
        spec.config.final_restart = true;
        additions.push(("final-restart", true.to_string()));
    }
    if let Some(promise) = probes {
        spec.config.quorum = probes;
        additions.push(("quorum", promise.name().to_owned()));
    }

    if walks {
        spec.nemesis.custom.push(NAME.to_owned());
        additions.push(("nemesis", format!("{},{NAME}", spec.record.fault_list)));
    }
    if walks && spec.config.time_limit.is_none() {
        let longer = time_with_walk(spec.time_limit);
        if spec.config.min_ok.is_none() {
            spec.checks.ok_min = spec.checks.ok_min * longer.as_secs() / spec.time_limit.as_secs();
        }
        spec.time_limit = longer;
        additions.push(("time-limit", format!("{}s", longer.as_secs())));
    }
    if spec.cluster.nodes == 2 {
        let reason = format!("2 nodes leave out the majority walk, which needs {NODES_MIN}");
        spec.mark_unavailable(OptionalFeature::BeyondLimit, &reason);
    }
    spec.record
        .flags
        .extend(additions.into_iter().map(|(flag, value)| (flag.to_owned(), value)));
}

impl RunSpec {
    /// Returns false if every kill is a power failure, which the system file rules out and no flag has asked for.
    pub(crate) fn tolerates_its_kills(&self) -> bool {
        let not_tolerated = &self.checks.extensions.search.not_tolerated;
        !self.disk_model().loses_unsynced_writes()
            || self.config.disk.is_some()
            || !not_tolerated.contains(&ToleranceAssumption::PowerFailures)
    }

    /// Returns true if Tribunal may restart nodes unasked. One without a disk forgets everything, which only a user can
    /// declare to be fair.
    pub(crate) fn may_restart_nodes(&self) -> bool {
        let has_disk = self.disk_model() != DiskModel::Unused;
        self.tolerates_its_kills() && (has_disk || self.nemesis.kinds.contains(&FaultKind::Kill))
    }

    /// Returns the run of the faults that are drawn before a walk or beside it.
    pub(crate) fn without_walk(&self) -> Self {
        let mut spec = self.clone();
        spec.nemesis.custom.retain(|name| name != NAME);
        if !self.walk_start().is_zero() {
            spec.time_limit = self.walk_start();
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::walk::is_walk;

    use super::*;
    use crate::config::RunConfig;
    use crate::config::settings::shell_flags;
    use crate::fixtures::{resolved, resolved_config};

    const DEFAULT_FAULTS: &str = "--nemesis=kill,pause,isolate,isolate-inbound,isolate-outbound";

    fn run(flags: &str) -> RunSpec {
        resolved(&Vec::from_iter(flags.split_whitespace()), |_| {}).expect("valid flags")
    }

    #[test]
    fn default_run_appends_walk_to_the_same_schedule() {
        let mut steps = run("").schedule().steps;
        let walk = steps.pop().expect("a step");
        assert!(is_walk(&walk.fault));
        assert_eq!((walk.at_ms, walk.duration_ms), (30_000, 20_000));
        assert_eq!(steps, run(DEFAULT_FAULTS).schedule().steps);
    }

    #[test]
    fn additions_follow_flags_and_survive_repetition() {
        let additions = |spec: &RunSpec| [spec.has_walk(), spec.config.final_restart, spec.config.write_once_keys];
        for (flags, expected) in [
            ("", [true, true, true]),
            ("--workload=append", [true, true, false]),
            ("--exclude=kill:majority", [true, false, true]),
            ("--exclude=leader", [false, false, true]),
            ("--nodes=1", [false, true, true]),
            ("--time-limit=20s", [true; 3]),
            ("--time-limit=30s", [true; 3]),
            ("--time-limit=50s", [true; 3]),
            ("--time-limit=5m", [true; 3]),
            ("--time-limit=19s", [false; 3]),
            (DEFAULT_FAULTS, [false; 3]),
            (&format!("{DEFAULT_FAULTS} --time-limit=40s"), [false; 3]),
            ("--nemesis=all", [false; 3]),
            ("--workload=lease", [false; 3]),
            ("--trigger=tour", [false; 3]),
        ] {
            let spec = run(flags);
            assert_eq!(additions(&spec), expected, "{flags}");
            for recorded in [&spec.record.flags, &spec.record.changed_flags] {
                let again = run(&shell_flags(recorded).replace('\'', ""));
                assert_eq!(additions(&again), expected, "{recorded:?}");
                assert_eq!(
                    (again.schedule(), again.checks.ok_min),
                    (spec.schedule(), spec.checks.ok_min)
                );
            }
        }
    }

    #[test]
    fn time_limit_is_the_whole_length_and_names_what_does_not_fit() {
        let walk = run("--time-limit=5m").schedule().steps.pop().expect("a step");
        assert_eq!((walk.at_ms, walk.duration_ms), (180_000, 120_000));

        let reasons = |flags| Vec::from_iter(run(flags).unavailable.into_iter().map(|missing| missing.reason));
        assert_eq!(reasons("--time-limit=20s"), [""; 0]);
        assert_eq!(
            reasons("--time-limit=5s --nodes=1"),
            ["--time-limit leaves out the final restart; raise it to 20s"]
        );
    }

    #[test]
    fn run_that_is_short_of_time_has_no_additions_and_says_so() {
        let mut config = RunConfig::from_words(&[]);
        config.is_short_of_time = true;
        let spec = resolved_config(Default::default(), config, |_| {}).expect("valid flags");
        assert!(!spec.has_walk() && !spec.config.final_restart && spec.is_unavailable(OptionalFeature::BeyondLimit));

        let again = run(&shell_flags(&spec.record.changed_flags).replace('\'', ""));
        assert_eq!(again.schedule(), spec.schedule());
    }

    #[test]
    fn maintenance_is_scheduled_within_the_walk() {
        let steps = run("--nemesis=majority-walk,compact").schedule().steps;
        assert!(
            is_walk(&steps[0].fault) && steps[0].duration_ms == 29_000 && steps.len() > 3,
            "{steps:?}"
        );
    }

    #[test]
    fn walk_rejects_two_nodes() {
        let error = resolved(&["--nemesis=majority-walk", "--nodes=2"], |_| {}).err();
        assert_eq!(
            error.as_deref(),
            Some("majority-walk needs at least 3 nodes; raise --nodes")
        );
    }
}
