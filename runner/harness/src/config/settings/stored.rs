//! Reads the settings that a run directory does not store as flags, and converts those of earlier releases.

use std::path::Path;

use tribunal_history::{Record as _, Report};

/// The planted bugs that have been renamed, with their current names.
const RENAMED_DEFECTS: [(&str, &str); 8] = [
    ("compacted-delete-not-told", "compacted-delete-missed"),
    ("damage-taken-for-the-end", "recovery-stops-at-corruption"),
    ("folder-not-checked", "data-directory-not-checked"),
    ("last-event-told-twice", "duplicate-event"),
    ("lost-answer-taken-for-refusal", "timeout-reported-as-failure"),
    ("other-past-kept", "diverged-state-kept"),
    ("snapshot-over-newer-log", "stale-snapshot-installed"),
    ("vote-not-persisted", "vote-not-synced"),
];

/// Returns a stored value of `--defect` with the current name of each bug.
pub fn current_defect_names(stored: &str) -> String {
    let names = stored.split(',').map(|name| {
        let renamed = RENAMED_DEFECTS.iter().find(|(old, _)| *old == name);
        renamed.map_or(name, |(_, new)| new)
    });
    Vec::from_iter(names).join(",")
}

/// Returns the `--network` that the run in `dir` was asked for, or `None` if it has left no report. Its `run.json` has the
/// network that its machine chose, so only the stored command says this.
pub(super) fn requested_network(dir: &Path) -> Option<String> {
    let report = Report::load_within(dir, "report.json").ok()?;
    let words = report
        .commands
        .iter()
        .filter_map(|command| shlex::split(command))
        .flatten();
    Some(words.skip_while(|word| word != "--network").nth(1).unwrap_or_default())
}

#[cfg(all(test, feature = "bundled"))]
mod tests {
    use tribunal_store::defect::Defect;

    use super::*;
    use crate::config::RunConfig;

    #[test]
    fn renamed_defects_exist_only_under_their_current_names() {
        for (old, new) in RENAMED_DEFECTS {
            assert!(old.parse::<Defect>().is_err() && new.parse::<Defect>().is_ok(), "{old}");
        }
    }

    #[test]
    fn stored_run_with_old_defect_name_repeats() {
        let dir = tempfile::tempdir().expect("a directory");
        let manifest = r#"{"format": "tribunal-run", "version": 1, "argv": [], "seed": 1, "started": "", "host": "",
            "config": {"defect": "ack-before-sync,folder-not-checked"}, "tribunal_version": "", "tribunal_sha256": "",
            "system": "builtin", "system_version": "", "system_sha256": null}"#;
        std::fs::write(dir.path().join("run.json"), manifest).expect("written");

        let config = RunConfig::default().repeating(dir.path()).expect("repeats");
        assert_eq!(config.defect, ["ack-before-sync", "data-directory-not-checked"]);
    }
}
