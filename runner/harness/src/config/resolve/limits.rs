//! Makes `--keys` and `--rate` bind the requests that Tribunal adds to those of the workload.
//!
//! A record or a search also sets these flags, without meaning them as limits. `--limits` tells the two apart.

use itertools::Itertools as _;

use crate::config::settings::values::Limit;
use crate::config::spec::{OptionalFeature, RunSpec};

const FLAG: &str = "limits";

/// Runs before anything is added, because that depends on it.
pub(super) fn bind_keys(spec: &mut RunSpec, given: &[Limit]) {
    // `--write-once-keys` asks for more keys.
    let is_limited = given.contains(&Limit::Keys) && !spec.config.write_once_keys;
    spec.clients.limits.binds_keys = is_limited && could_add_keys(spec);
}

/// Runs last. Binds the rate, says what the keys leave out, and records both.
pub(super) fn finish(spec: &mut RunSpec, given: &[Limit]) {
    let could_add_keys = could_add_keys(spec);
    let could_add_requests = spec.system.takes_extra_clients
        && (spec.clients.reads_followers || spec.total_clients() > spec.clients.count + spec.nodes_max() * 2);
    spec.clients.limits.binds_rate = given.contains(&Limit::Rate) && could_add_requests;

    let limits = spec.clients.limits;
    if limits.binds_keys {
        note_left_out_keys(spec);
    }

    let record = &mut spec.record;
    let bound = [("keys", limits.binds_keys), ("rate", limits.binds_rate)];
    let names = bound
        .iter()
        .filter(|(_, binds)| *binds)
        .map(|(name, _)| *name)
        .collect_vec();
    record.flags.remove(FLAG);
    record.changed_flags.remove(FLAG);
    if !names.is_empty() {
        record.flags.insert(FLAG.to_owned(), names.join(","));
    }

    // The command that repeats the run shows a limit even if it has the default value. Any other value must not become one.
    for name in &names {
        let value = record.flags.get(*name).cloned();
        record
            .changed_flags
            .extend(value.map(|value| (name.to_string(), value)));
    }
    let is_shown = |flag: &str| record.changed_flags.contains_key(flag);
    let would_bind_keys = is_shown("keys") && !is_shown("write-once-keys") && could_add_keys;
    let would_bind_rate = is_shown("rate") && could_add_requests;
    if [would_bind_keys, would_bind_rate] != [limits.binds_keys, limits.binds_rate] {
        let value = names.into_iter().pad_using(1, |_| "none").join(",");
        record.changed_flags.insert(FLAG.to_owned(), value);
    }
}

fn could_add_keys(spec: &RunSpec) -> bool {
    spec.system.takes_extra_clients && spec.clients.workload.profile().supports_pile_ups
}

fn note_left_out_keys(spec: &mut RunSpec) {
    let needing_keys = [
        (spec.has_walk(), "the walk's own clients"),
        (
            spec.config.final_restart || spec.checks.allows_stale_reads(),
            "keys that are written once",
        ),
        (spec.config.quorum.is_some(), "quorum probes with other kinds of write"),
    ];
    let left_out = needing_keys.into_iter().filter(|(applies, _)| *applies);
    let left_out = left_out.map(|(_, part)| part).join(", ");
    if !left_out.is_empty() {
        let reason = format!(
            "--keys {} leaves out {left_out}; to allow more keys, add --limits none",
            spec.clients.keys
        );
        spec.mark_unavailable(OptionalFeature::BeyondLimit, &reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::coverage::unavailable_feature_properties;
    use crate::config::RunConfig;
    use crate::config::settings::shell_flags;
    use crate::fixtures::resolved;
    use crate::verdict::BuiltInProperty;

    fn run(flags: &str) -> RunSpec {
        let flags = flags.replace('\'', "");
        let spec = resolved(&Vec::from_iter(flags.split_whitespace()), |machine| {
            machine.system.takes_extra_clients = true;
        });
        spec.expect("valid flags")
    }

    fn bound(spec: &RunSpec) -> [bool; 2] {
        [spec.clients.limits.binds_keys, spec.clients.limits.binds_rate]
    }

    #[test]
    fn given_limits_bind_and_survive_repetition() {
        for (flags, expected) in [
            ("", [false, false]),
            ("--keys=1", [true, false]),
            ("--keys=10 --rate=200", [true, true]),
            ("--keys=2 --limits=none", [false, false]),
            ("--keys=2 --write-once-keys", [false, false]),
            ("--keys=2 --rate=40 --limits=none", [false, false]),
            (
                "--keys=2 --rate=40 --limits=rate --nemesis=majority-walk",
                [false, true],
            ),
            ("--rate=40 --concurrency=1", [false, false]),
        ] {
            let spec = run(flags);
            assert_eq!(bound(&spec), expected, "{flags}");
            assert_eq!(
                bound(&run(&shell_flags(&spec.record.changed_flags))),
                expected,
                "{flags}"
            );

            let recorded = RunConfig::from_flags(&spec.record.flags).expect("valid flags");
            let repeated = RunConfig::default().with_recorded(recorded);
            assert_eq!(bound(&run(&shell_flags(&repeated.flags()))), expected, "{flags}");
        }
    }

    #[test]
    fn key_limit_keeps_the_walk_and_names_what_it_leaves_out() {
        let spec = run("--keys=1");
        assert!(spec.has_walk() && !spec.config.write_once_keys && spec.walk_request_limits().total() == 0);

        let [gap] = unavailable_feature_properties(&spec).try_into().expect("one row");
        assert!(
            gap.detail().starts_with("--keys 1 leaves out the walk's own clients"),
            "{gap:?}"
        );
        BuiltInProperty::WithinLimits.assert_expected_outcomes([gap]);
        assert_eq!(unavailable_feature_properties(&run("--keys=1 --nemesis=kill")), []);
    }
}
