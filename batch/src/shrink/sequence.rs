//! Saves the faults that are left after shrinking as a sequence, which `--nemesis` can repeat.
//!
//! A step keeps the kind, the target and the times of its fault. Other parameters, such as a delay, are drawn again.

use std::path::Path;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{Fault, Select, Step};
use tribunal_nemesis::fault_name;
use tribunal_nemesis::sequence::SequenceStep;

use tribunal_harness::config::RunConfig;
use tribunal_harness::config::nemesis::tables::SequenceFile;
use tribunal_harness::config::nemesis::trigger::Trigger;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::output::RunError;
use tribunal_nemesis::walk::is_walk;
use tribunal_world_process::system::file::moves::MoveTable;

pub(crate) const FILE: &str = "faults.toml";

/// Time at which the first round of a sequence starts.
const FIRST_ROUND_MS: u64 = 1_000;

/// The time that a saved test lasts beyond what its sequence needs.
const MARGIN: Duration = Duration::from_secs(2);

/// Writes the sequence into `dir`, and returns the command that runs `spec` with only these faults and triggers.
pub(super) fn save(spec: &RunSpec, steps: &[Step], triggers: &[Trigger], dir: &Path) -> Result<String, RunError> {
    let spec = spec.with_triggers(triggers.to_vec());
    let mut record = spec.record.clone();
    if spec.config.overlap.is_some() {
        record.set_flag("overlap", "1");
    }
    let path = dir.join(FILE);
    match seconds_needed(steps) {
        None => record.set_flag("nemesis", "none"),
        Some(seconds) => {
            std::fs::write(&path, format_sequence(steps) + &format_moves(&spec, steps))
                .map_err(RunError::write(&path))?;
            record.set_flag("nemesis", &path.to_string_lossy());
            if triggers.is_empty() || seconds > spec.time_limit.as_secs() {
                record.set_flag("time-limit", &format!("{seconds}s"));
            }
        }
    }

    // The command has a sequence or no faults in place of the drawn ones, so it cannot use their settings.
    let scheduled = spec.with_schedule(spec.schedule(), spec.time_limit);
    Ok(scheduled.with_record(record).record.command())
}

/// Returns the length of a run with these faults, or `None` if there are none.
fn seconds_needed(steps: &[Step]) -> Option<u64> {
    let end_ms = steps.iter().map(|step| step.at_ms + step.duration_ms).max()?;
    Some(end_ms.div_ceil(1_000) + super::tries::AFTERMATH.as_secs())
}

/// Changes the `settings` of the run in `dir` to the faults that shrinking has left there, if it has.
pub(crate) fn apply_shrunk_faults(settings: &mut RunConfig, dir: &Path) -> anyhow::Result<()> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Ok(());
    }

    let needed = Some(SequenceFile::load(&path)?.sequence.time_limit_min() + MARGIN);
    let has_triggers = settings.trigger.iter().any(|trigger| trigger != "none");
    settings.time_limit = needed.max(settings.time_limit.filter(|_| has_triggers));
    settings.nemesis = Some(path.display().to_string());
    settings.overlap = settings.overlap.map(|_| 1);
    Ok(())
}

fn format_sequence(steps: &[Step]) -> String {
    let mut lines = steps.iter().map(|step| {
        let name = fault_name(&step.fault);
        let target = target_name(&step.fault).filter(|_| !SequenceStep::new(name.to_owned()).has_fixed_target());
        let target = target.map_or_else(String::new, |target| format!(" target = \"{target}\","));
        let at_ms = step.at_ms.saturating_sub(FIRST_ROUND_MS);
        let for_ms = step.duration_ms;
        format!("    {{ fault = {name:?},{target} at = \"{at_ms}ms\", for = \"{for_ms}ms\" }},\n")
    });
    format!("rest = \"1h\"\nsteps = [\n{}]\n", lines.join(""))
}

fn format_moves(spec: &RunSpec, steps: &[Step]) -> String {
    let moves = &spec.nemesis.walk_moves;
    if moves.is_empty() || !steps.iter().any(|step| is_walk(&step.fault)) {
        return String::new();
    }
    let mut lines = moves
        .iter()
        .map(|one| format!("    {},\n", MoveTable::new(one).to_toml()));
    format!("moves = [\n{}]\n", lines.join(""))
}

/// Returns the target as a step names it. A user's own fault chooses its target.
fn target_name(fault: &Fault) -> Option<String> {
    Some(match fault.select() {
        _ if !fault.injected().is_built_in() => return None,
        Select::Nodes { nodes } if !nodes.is_empty() => nodes.iter().join(","),
        Select::Leader { .. } => "leader".to_owned(),
        Select::Follower { place, .. } => format!("follower {place}"),
        Select::Majority { .. } => "majority".to_owned(),
        Select::Restarted { .. } => "restarted".to_owned(),
        Select::All => "all".to_owned(),
        Select::Nodes { .. } | Select::Spare => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_harness::config::{Registry, RunConfig};

    #[test]
    fn printed_command_reproduces_fault_schedule() {
        let test = |words: Vec<String>| {
            let settings = RunConfig::parse_words(words).expect("valid flags");
            settings.test(&Registry::default()).expect("a test")
        };
        let dir = tempfile::tempdir().expect("a directory");
        let flags = "--seed=1 --nodes=5 --nemesis=kill,pause,partition,bit-rot,wall-jump --overlap=2 --time-limit=90s";
        let original = test(flags.split(' ').map(str::to_owned).collect());
        let steps = original.schedule().steps;
        let command = save(&original.spec, &steps, &[], dir.path()).expect("it is written");
        let words = command.split(' ').skip_while(|word| !word.starts_with("--"));
        let again = test(words.map(str::to_owned).collect()).schedule().steps;
        let outline = |step: &Step| (step.fault.kind(), step.at_ms, step.duration_ms);
        assert!(steps.len() > 10, "{steps:?}");
        assert_eq!(
            again.iter().map(outline).collect_vec(),
            steps.iter().map(outline).collect_vec()
        );
    }
}
