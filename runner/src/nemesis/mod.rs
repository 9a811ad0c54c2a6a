//! How the faults of a test compose: overlap, excluded targets and sequences.

pub(crate) mod tables;
#[cfg(test)]
mod tests;
pub(crate) mod triggers;

use std::path::Path;

use anyhow::{bail, ensure};
use itertools::Itertools as _;
use tribunal_history::{FaultKind, Schedule};
use tribunal_nemesis::sequence::DrawnSequence;
use tribunal_nemesis::{Exclusion, Plan};

use self::tables::{NemesisTables, SequenceFile};
use crate::{Registry, Test};

/// The settings of the nemesis beyond the kinds of faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Composition {
    /// The largest number of simultaneous faults; 0 means the same as 1.
    pub overlap: u16,
    pub exclusions: Vec<Exclusion>,
    /// The user's sequence, which replaces the random schedule.
    pub sequence: Option<DrawnSequence>,
    pub triggers: triggers::TriggerSet,
}

/// Returns the sequence that `--nemesis` names: one in the system file, or a file of its own.
pub(crate) fn sequence_named(
    list: &str,
    tables: &NemesisTables,
    registry: &Registry,
) -> anyhow::Result<Option<SequenceFile>> {
    let is_sequence = |name: &&str| name.ends_with(".toml") || tables.sequences.contains_key(*name);
    let Some(name) = list.split(',').map(str::trim).find(is_sequence) else {
        return Ok(None);
    };
    ensure!(
        name == list.trim(),
        "the sequence {name} cannot be combined with other faults; add them to it as steps"
    );
    let file = match tables.sequences.get(name) {
        Some(file) => file.clone(),
        None => SequenceFile::load(Path::new(name))?,
    };
    let known = registry.faults().iter().map(|fault| fault.name());
    file.check_names(&known.collect_vec())?;
    Ok(Some(file))
}

impl Test {
    /// Adds `--overlap`, `--exclude` and a sequence to a test, with the defaults of its system file.
    pub(crate) fn compose(
        &mut self,
        overlap: Option<u16>,
        excluded: &[String],
        sequence: Option<SequenceFile>,
    ) -> anyhow::Result<()> {
        ensure!(
            !self.backend.is_simulated() || overlap.is_none() && excluded.is_empty() && sequence.is_none(),
            "--overlap, --exclude and sequence files need real processes; the simulation overlaps faults by default"
        );
        ensure!(
            overlap.is_none_or(|most| most == 1) || sequence.is_none() && self.plan.faults.is_none(),
            "a sequence sets the time of every fault; leave out --overlap"
        );
        let tables = &self.extensions.nemesis;
        let mut composition = Composition {
            overlap: overlap.or(tables.overlap).unwrap_or(1),
            exclusions: tables.exclusions.clone(),
            ..Composition::default()
        };
        for text in excluded {
            match text.as_str() {
                "none" => composition.exclusions.clear(),
                text => composition.exclusions.push(text.parse().map_err(anyhow::Error::msg)?),
            }
        }
        for exclusion in &composition.exclusions {
            self.check_exclusion(exclusion)?;
        }
        if let Some(file) = sequence {
            let mut plan = Plan::new(
                self.plan.seed,
                self.plan.nodes,
                file.sequence.kinds(),
                self.time_limit(),
            );
            plan.spares = self.spares();
            file.check_cluster(&plan)?;
            let drawn = file.sequence.draw(&plan);
            ensure!(
                !drawn.schedule.steps.is_empty(),
                "one round of the sequence does not fit into {}; raise --time-limit",
                humantime::format_duration(self.time_limit())
            );
            self.plan.kinds = plan.kinds;
            self.plan.faults = Some(drawn.schedule.clone());
            composition.sequence = Some(drawn);
        }
        self.composition = composition;
        Ok(())
    }

    fn check_exclusion(&self, exclusion: &Exclusion) -> anyhow::Result<()> {
        let kinds = FaultKind::ALL.into_iter().flat_map(|kind| [kind.group(), kind.name()]);
        let own = self
            .extensions
            .faults
            .keys()
            .map(String::as_str)
            .chain(self.fault_names());
        let known = kinds.map(|name| -> &str { name }).chain(own).unique().collect_vec();
        if let Some(name) = exclusion.fault().filter(|name| !known.contains(name)) {
            bail!("cannot exclude {exclusion}: {}", tables::unknown_fault(name, &known));
        }
        if let Some(node) = exclusion.node().filter(|node| u32::from(node.0) > self.nodes_max()) {
            bail!("cannot exclude {node}: the last node is n{}", self.nodes_max());
        }
        if exclusion.is_leader() && self.backend.file().is_some_and(|file| file.leader.is_none()) {
            bail!("cannot exclude the leader: add a `leader` command to the system file, so that it can be found");
        }
        Ok(())
    }
}

impl Composition {
    /// Returns true if it changes a drawn schedule.
    pub fn changes_schedule(&self) -> bool {
        self.overlap > 1 || !self.exclusions.is_empty()
    }

    /// Adds overlapping faults to a schedule that was drawn from `plan`, and avoids the excluded targets.
    pub fn apply(&self, mut schedule: Schedule, plan: &Plan) -> Schedule {
        if self.overlap > 1 {
            tribunal_nemesis::overlap(&mut schedule, plan, self.overlap);
        }
        tribunal_nemesis::exclude(&mut schedule, &self.exclusions, plan.nodes);
        schedule
    }
}
