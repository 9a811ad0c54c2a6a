//! Reads the settings that a run directory does not store as flags, and converts those of earlier releases.

use std::path::Path;

use tribunal_history::{Record as _, Report};

use super::RunConfig;

/// The copy of a run's sequence file in its directory.
pub const SEQUENCE_FILE: &str = "faults.toml";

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

/// Makes the settings of the run in `dir` use its copy of the sequence, since the original may be gone or have changed.
pub(super) fn use_kept_sequence(config: &mut RunConfig, dir: &Path) -> anyhow::Result<()> {
    if tribunal_history::file::within(dir, SEQUENCE_FILE)?.is_none() {
        return Ok(());
    }
    config.nemesis = Some(dir.join(SEQUENCE_FILE).display().to_string());

    // An earlier `shrink` recorded the settings with which the faults of the whole run were drawn.
    config.overlap = None;
    Ok(())
}

#[cfg(all(test, feature = "bundled"))]
mod tests {
    use tribunal_store::defect::Defect;

    use super::*;

    #[test]
    fn renamed_defects_exist_only_under_their_current_names() {
        for (old, new) in RENAMED_DEFECTS {
            assert!(old.parse::<Defect>().is_err() && new.parse::<Defect>().is_ok(), "{old}");
        }
    }

    #[test]
    fn shrunk_run_with_the_settings_of_the_whole_run_repeats_its_sequence() {
        let dir = tempfile::tempdir().expect("a directory");
        let sequence = "rest = '1h'\nsteps = [{ fault = 'kill', at = '3s', for = '1s' }]";
        std::fs::write(dir.path().join(SEQUENCE_FILE), sequence).expect("written");

        let flags = [
            "--nemesis=kill,pause",
            "--time-limit=50s",
            "--overlap=2",
            "--fault-timing=adaptive",
        ];
        let mut config = RunConfig::from_words(&flags);
        use_kept_sequence(&mut config, dir.path()).expect("a sequence");

        let test = config
            .test(&crate::config::Registry::default())
            .expect("valid settings");
        assert_eq!(test.schedule().steps.len(), 1);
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
