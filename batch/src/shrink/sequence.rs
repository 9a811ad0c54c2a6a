//! Turns some faults of a run into the settings of an ordinary test, with a sequence for `--nemesis`.
//!
//! Each try is such a test. So its directory can be repeated and saved like any other, and runs what the try ran.
//!
//! A step keeps whatever a sequence can express. The seed draws the rest again, such as the sectors of bit rot.

use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::file::replace;
use tribunal_history::{
    ClockEffect, Direction, DiskEffect, Fault, FaultKind, FolderEffect, LinkEffect, Manifest, Record as _, Select, Step,
};
use tribunal_nemesis::sequence::SequenceStep;
use tribunal_nemesis::walk::is_walk;
use tribunal_nemesis::walk::plan::Move;
use tribunal_nemesis::{Retarget, fault_name};
use tribunal_world_process::DiskMode;
use tribunal_world_process::system::file::moves::MoveTable;

use super::tries::{AFTERMATH, FaultSource, split_steps_and_triggers};
use tribunal_harness::backend::Test;
use tribunal_harness::config::capabilities::Leadership;
use tribunal_harness::config::settings::stored::SEQUENCE_FILE;
use tribunal_harness::config::settings::values::FaultTiming;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::{RunError, run_dir};
use tribunal_harness::verdict::untested::CoverageGap;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};

/// Time at which the first round of a sequence starts.
const FIRST_ROUND_MS: u64 = 1_000;

/// A test for one failure needs this part of the usual operations, but not fewer than `OPERATIONS_MIN`.
const OPERATIONS_DIVISOR: u64 = 10;
const OPERATIONS_MIN: u64 = 10;

/// The tests that have some of the faults of a run.
pub(super) struct SmallerTests {
    settings: RunConfig,
    original: Test,
    /// The directory of the tries, and of their sequences.
    directory: PathBuf,
}

impl SmallerTests {
    /// Starts from the `original` test, which `settings` describe.
    pub(super) fn new(settings: RunConfig, original: Test) -> Result<Self, RunError> {
        Ok(Self {
            directory: run_dir::writable(&settings.runs_dir, &settings.name)?,
            settings,
            original,
        })
    }

    /// Returns the settings of a test that looks for `failure` with only these faults, and writes its sequence.
    pub(super) fn settings(
        &self,
        causes: &[FaultSource],
        moves: &[Move],
        time_limit: Duration,
        failure: &FailureId,
    ) -> anyhow::Result<RunConfig> {
        let spec = &self.original.spec;
        let (steps, triggers) = split_steps_and_triggers(causes);
        let mut config = RunConfig {
            nemesis: Some("none".to_owned()),
            time_limit: Some(time_limit),
            nemesis_interval: None,
            overlap: None,
            fault_timing: spec.nemesis.adaptive_timing.map(|_| FaultTiming::Adaptive),
            ..self.settings.clone()
        };

        if !steps.is_empty() {
            let text = self.format_sequence(causes, moves);
            let mut hasher = DefaultHasher::new();
            hasher.write(text.as_bytes());
            let path = self
                .directory
                .join(format!("faults-{:08x}.toml", hasher.finish() as u32));
            replace(&path, text.as_bytes()).map_err(RunError::write(&path))?;
            config.nemesis = Some(path.display().to_string());
        }
        if !spec.nemesis.triggers.triggers.is_empty() {
            let texts = triggers.iter().map(ToString::to_string);
            config.trigger = texts.pad_using(1, |_| "none".to_owned()).collect();
        }

        // The fault that asked for such disks may be gone, but a kill must still lose what it lost before.
        if spec.cluster.has_volatile_disks && !spec.requested.has_volatile_disk {
            config.disk = Some(DiskMode::Volatile.name().to_owned());
        }

        // Each fault that is left must take effect, even if the original one was only a default.
        config.allow_untested.retain(|gap| *gap != CoverageGap::Faults);
        let mut faults = steps
            .iter()
            .map(|step| &step.fault)
            .chain(triggers.iter().map(|trigger| &trigger.fault));
        if !faults.any(|fault| fault.kind() == FaultKind::Upgrade || is_walk(fault)) {
            config.upgrade_to = None;
        } else if config.upgrade_to.is_some() {
            config
                .allow_untested
                .extend([CoverageGap::Upgraded, CoverageGap::Audited]);
        }
        allow_slow_machine(config, failure)
    }

    /// Returns true if some of these faults start at an event, whose time is not known.
    pub(super) fn waits_for_events(&self, causes: &[FaultSource]) -> bool {
        causes.iter().any(|cause| match cause {
            FaultSource::Step { original, .. } => self.event_of(original).is_some(),
            FaultSource::Trigger(_) => true,
        })
    }

    /// Makes the repetitions of the try in `dir` run these faults. A walk needs more time than its lucky try had.
    pub(super) fn replace_sequence(&self, dir: &Path, causes: &[FaultSource], moves: &[Move]) -> anyhow::Result<()> {
        replace(&dir.join(SEQUENCE_FILE), self.format_sequence(causes, moves).as_bytes())?;

        let needed = time_needed(&split_steps_and_triggers(causes).0).unwrap_or_default();
        let mut manifest = Manifest::load_within(dir, "run.json")?;
        manifest
            .config
            .insert("time-limit".to_owned(), format!("{}s", needed.as_secs()));
        Ok(manifest.save(&dir.join("run.json"))?)
    }

    fn format_sequence(&self, causes: &[FaultSource], moves: &[Move]) -> String {
        let steps = causes.iter().filter_map(|cause| match cause {
            FaultSource::Step { step, original } => Some((step, original)),
            FaultSource::Trigger(_) => None,
        });
        let (steps, originals): (Vec<&Step>, Vec<&Step>) = steps.unzip();

        let mut lines = steps.iter().enumerate().map(|(index, step)| {
            let mut keys = vec![format!("fault = {:?}", fault_name(&step.fault))];
            keys.extend(
                self.target_of(originals[index], &originals[..index])
                    .map(|name| format!("target = {name:?}")),
            );
            keys.extend(
                self.event_of(originals[index])
                    .map(|event| format!("when = {}", toml::Value::from(event))),
            );
            keys.push(format!("at = \"{}ms\"", step.at_ms.saturating_sub(FIRST_ROUND_MS)));
            keys.push(format!("for = \"{}ms\"", step.duration_ms));
            keys.extend(parameters(&step.fault));
            format!("    {{ {} }},\n", keys.join(", "))
        });
        let mut text = format!("rest = \"1h\"\nsteps = [\n{}]\n", lines.join(""));

        if !moves.is_empty() && steps.iter().any(|step| is_walk(&step.fault)) {
            let mut lines = moves
                .iter()
                .map(|one| format!("    {},\n", MoveTable::new(one).to_toml()));
            text += &format!("moves = [\n{}]\n", lines.join(""));
        }
        text
    }

    fn event_of(&self, step: &Step) -> Option<&str> {
        let mut events = self
            .original
            .spec
            .nemesis
            .sequence
            .iter()
            .flat_map(|drawn| &drawn.triggers);
        events.find(|(other, _)| other == step).map(|(_, event)| event.as_str())
    }

    /// Returns the target of a step that follows the `earlier` ones. A user's own fault usually chooses its target.
    fn target_of(&self, step: &Step, earlier: &[&Step]) -> Option<String> {
        let spec = &self.original.spec;
        let mut retargets = spec.nemesis.sequence.iter().flat_map(|drawn| &drawn.retargets);
        let retarget = retargets.find(|(other, _)| other == step).map(|(_, retarget)| retarget);

        // The seed would choose another stand-in for a leader that is never known.
        let has_stand_in = spec.system.leadership == Leadership::Unknown && spec.nemesis.sequence.is_none();
        match (retarget, step.fault.select()) {
            _ if SequenceStep::new(fault_name(&step.fault).to_owned()).has_fixed_target() => None,
            (Some(Retarget::Triggered), _) => Some("triggered".to_owned()),
            (Some(Retarget::To(select)), _) => target_name(select),
            (Some(Retarget::SameAs(other)), _) if let Some(index) = earlier.iter().position(|one| *one == other) => {
                Some(format!("step {}", index + 1))
            }
            _ if !step.fault.injected().is_built_in() => None,
            (_, Select::Leader { otherwise }) if has_stand_in && !matches!(step.fault, Fault::DirectedLink { .. }) => {
                Some(otherwise.to_string())
            }
            (_, select) => target_name(select),
        }
    }
}

/// Returns the length of a run with these faults, or `None` if there are none.
pub(super) fn time_needed(steps: &[Step]) -> Option<Duration> {
    let ends = steps
        .iter()
        .map(|step| step.at_ms.max(FIRST_ROUND_MS) + step.duration_ms);
    Some(Duration::from_secs(ends.max()?.div_ceil(1_000)) + AFTERMATH)
}

/// Changes the settings of a test that exists for one failure, so that a fixed store passes it on any machine.
///
/// The usual minimum of operations suits a whole run, in which faults take a small part of the time. This test is mostly
/// faults, and has other witnesses: each fault must take effect, and every node must serve and be read afterward.
pub(crate) fn allow_slow_machine(mut config: RunConfig, failure: &FailureId) -> anyhow::Result<RunConfig> {
    let test = config.test(&Registry::default())?;
    if !test.spec.kind.is_live() {
        return Ok(config);
    }
    let usual = test.spec.checks.ok_min;
    config
        .min_ok
        .get_or_insert((usual / OPERATIONS_DIVISOR).max(OPERATIONS_MIN).min(usual));

    // The faults of another failure need not test the limit on outages.
    if test.spec.config.max_outage.is_some() && failure.property() != BuiltInProperty::MaxOutage.id() {
        config.allow_untested.push(CoverageGap::MinorityFault);
    }
    config.allow_untested = config.allow_untested.into_iter().sorted().dedup().collect();
    Ok(config)
}

fn target_name(select: &Select) -> Option<String> {
    Some(match select {
        Select::Nodes { nodes } if !nodes.is_empty() => nodes.iter().join(","),
        Select::Leader { .. } => "leader".to_owned(),
        Select::Follower { place, .. } => format!("follower {place}"),
        Select::Majority { .. } => "majority".to_owned(),
        Select::Restarted { .. } => "restarted".to_owned(),
        Select::All => "all".to_owned(),
        Select::Nodes { .. } | Select::Spare => return None,
    })
}

/// Returns the keys of a step that set the direction and the strength of its fault.
fn parameters(fault: &Fault) -> Vec<String> {
    let delay = |min_ms: &u64, max_ms: &u64| format!("delay = \"{min_ms}ms..{max_ms}ms\"");
    let share = |percent: &u32| format!("percent = {percent}");

    let mut keys = match fault {
        Fault::Link { effect, .. } | Fault::DirectedLink { effect, .. } => match effect {
            LinkEffect::Delay { min_ms, max_ms } => vec![delay(min_ms, max_ms)],
            LinkEffect::Loss { percent } | LinkEffect::Duplicate { percent } => vec![share(percent)],
            LinkEffect::Reorder { percent, max_ms } => vec![share(percent), delay(max_ms, max_ms)],
            LinkEffect::Slow { bytes_per_second } => vec![format!("bandwidth = {bytes_per_second}")],
            _ => Vec::new(),
        },
        Fault::Disk { effect, .. } => match effect {
            DiskEffect::SlowSync { min_ms, max_ms } => vec![delay(min_ms, max_ms)],
            DiskEffect::SyncError { percent } | DiskEffect::WriteError { percent } => vec![share(percent)],
            _ => Vec::new(),
        },
        Fault::Clock { effect, .. } => match effect {
            ClockEffect::Jump { by_ms } => vec![format!("by = \"{by_ms}ms\"")],
            ClockEffect::WallJump { by_ms } => vec![format!("by = \"{by_ms}ms\"")],
            ClockEffect::Drift { .. } => Vec::new(),
        },
        Fault::Slow { percent, .. }
        | Fault::Folder {
            effect: FolderEffect::Cut { percent, .. },
            ..
        } => vec![share(percent)],
        _ => Vec::new(),
    };

    keys.extend(match fault {
        Fault::Link { direction, .. } | Fault::CutClients { direction, .. } => match direction {
            Direction::Both => None,
            Direction::Inbound => Some("direction = \"inbound\"".to_owned()),
            Direction::Outbound => Some("direction = \"outbound\"".to_owned()),
        },
        Fault::DirectedLink { to, .. } => target_name(to).map(|name| format!("to = {name:?}")),
        _ => None,
    });
    keys
}
