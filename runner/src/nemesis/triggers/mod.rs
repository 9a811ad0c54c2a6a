//! Triggers: faults that start on an event, such as a log line or a file operation, instead of at a time.

mod engine;
mod points;
pub(crate) mod record;
mod search;
mod sensors;
pub(crate) mod syntax;

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use itertools::Itertools as _;
use tribunal_history::{Fault, FaultKind, NodeId, Record as _, Select, Step};
use tribunal_nemesis::triggers::Triggers;
use tribunal_world_process::logs::LogFeed;
use tribunal_world_process::{Cluster, helper, try_own_disks};

use self::engine::{Config, Engine};
use self::syntax::{Event, Target, Trigger};
use crate::Test;
use crate::fault::surrounding;
use crate::recorder::Recorder;

/// Interval at which the cluster is checked for events.
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// The value of `--trigger` that records crash points without trying them.
const OBSERVE: &str = "observe";

/// The triggers of a test.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriggerSet {
    pub triggers: Vec<Trigger>,
    /// The steps of a sequence that wait for an event.
    steps: Vec<(Step, Event)>,
    is_observed: bool,
    /// True if the nodes get disks on which their file operations can be seen.
    pub needs_disks: bool,
}

impl TriggerSet {
    pub fn is_empty(&self) -> bool {
        self.triggers.is_empty() && self.steps.is_empty() && !self.is_observed
    }
}

impl Test {
    /// Adds the values of `--trigger`, or else the triggers of the system file, and the events of the sequence.
    pub(crate) fn add_triggers(&mut self, texts: &[String]) -> anyhow::Result<()> {
        let mut set = TriggerSet::default();
        if texts.is_empty() {
            set.triggers.clone_from(&self.extensions.nemesis.triggers);
        }
        for text in texts {
            match text.trim() {
                "none" => {}
                OBSERVE => set.is_observed = true,
                text => set.triggers.push(
                    text.parse()
                        .map_err(|error| anyhow!("--trigger {text:.80?}: {error}"))?,
                ),
            }
        }
        for (step, event) in self.composition.sequence.iter().flat_map(|drawn| &drawn.triggers) {
            set.steps
                .push((step.clone(), event.parse().map_err(anyhow::Error::msg)?));
        }
        if set.is_empty() {
            self.composition.triggers = set;
            return Ok(());
        }
        ensure!(
            self.backend.system().is_some() && !self.backend.is_running(),
            "triggers need processes that Tribunal starts; in simulation, use --nemesis crash-at-point"
        );
        for trigger in &set.triggers {
            self.check_trigger(trigger)
                .map_err(|error| anyhow!("cannot use the trigger `{trigger}`: {error}"))?;
        }
        let events = set.triggers.iter().map(|trigger| &trigger.event);
        let events = events.chain(set.steps.iter().map(|(_, event)| event)).collect_vec();
        let is_leader_unknown = self.backend.file().is_some_and(|file| file.leader.is_none());
        ensure!(
            !is_leader_unknown || !events.iter().any(|event| matches!(event, Event::LeaderChange)),
            "`on leader-change` needs a `leader` command in the system file"
        );
        let is_required = events.iter().any(|event| matches!(event, Event::File { .. }));
        if is_required || set.is_observed || events.iter().any(|event| matches!(event, Event::CrashPoints)) {
            set.needs_disks = match try_own_disks(&helper::path()) {
                Err(reason) if is_required => bail!("a trigger on a file operation needs FUSE: {reason}"),
                tried => tried.is_ok(),
            };
        }
        self.composition.triggers = set;
        Ok(())
    }

    /// Replaces the triggers, also in the settings that the run records. The nodes keep their kind of disk.
    pub(crate) fn replace_triggers(&mut self, triggers: Vec<Trigger>) {
        if self.composition.triggers.triggers.is_empty() {
            return;
        }
        let value = if triggers.is_empty() {
            "none".to_owned()
        } else {
            triggers.iter().join("\n")
        };
        for settings in [&mut self.plan.config, &mut self.plan.given] {
            settings.insert("trigger".to_owned(), value.clone());
        }
        self.composition.triggers.triggers = triggers;
    }

    fn check_trigger(&self, trigger: &Trigger) -> anyhow::Result<()> {
        let kind = trigger.fault;
        ensure!(
            self.backend
                .system()
                .is_some_and(|system| system.kinds().contains(&kind)),
            "this system does not support {kind}"
        );
        ensure!(
            kind.group() != "partition" || self.nodes_max() > 1,
            "a single node has no links; raise --nodes"
        );
        let select = match trigger.target {
            Some(Target::Leader) => Select::Leader { otherwise: NodeId(1) },
            Some(Target::Majority) => Select::Majority { first: NodeId(1) },
            Some(Target::All) => Select::All,
            Some(Target::Node | Target::Other) | None if self.plan.nodes > 1 => return Ok(()),
            Some(Target::Other) => bail!("there is no other node; raise --nodes"),
            Some(Target::Node) | None => Select::All,
        };
        ensure!(
            trigger.target != Some(Target::Leader) || self.backend.file().is_none_or(|file| file.leader.is_some()),
            "add a `leader` command to the system file"
        );
        ensure!(
            self.may_aim(kind, &select),
            "its target is excluded; choose another one, or add --exclude none"
        );
        Ok(())
    }

    /// Returns true unless the exclusions forbid this target for a fault of this kind.
    fn may_aim(&self, kind: FaultKind, select: &Select) -> bool {
        let exclusions = self.composition.exclusions.iter();
        exclusions
            .filter(|exclusion| surrounding(kind, &[]).is_some_and(|fault| exclusion.applies_to(&fault)))
            .all(|exclusion| exclusion.instead_of(select, self.plan.nodes).as_ref() == Some(select))
    }
}

/// The triggers of a running test. They stop when this is dropped.
pub(crate) struct RunningTriggers {
    engine: Arc<Engine>,
    /// Dropping it ends the thread that polls.
    _alive: Sender<()>,
}

impl RunningTriggers {
    /// Starts to observe the cluster, if the test has triggers. `may_hit` tells whether a fault may hit a node.
    pub fn start(
        test: &Test,
        cluster: &Cluster,
        (recorder, logs): (&Recorder, &LogFeed),
        may_hit: impl Fn(&Fault, NodeId) -> bool,
    ) -> Option<Self> {
        let (set, plan, nodes) = (&test.composition.triggers, &test.plan, cluster.hosts());
        if set.is_empty() {
            return None;
        }
        let permitted = |trigger: &Trigger| {
            let fault = surrounding(trigger.fault, &[]);
            let is_permitted = |node: &NodeId| fault.as_ref().is_some_and(|fault| may_hit(fault, *node));
            nodes.iter().copied().filter(is_permitted).collect()
        };
        let leader = Select::Leader { otherwise: NodeId(1) };
        let config = Config {
            triggers: set.triggers.clone(),
            steps: set.steps.clone(),
            seed: plan.seed,
            permitted: set.triggers.iter().map(permitted).collect(),
            spares_leader: set
                .triggers
                .iter()
                .map(|trigger| !test.may_aim(trigger.fault, &leader))
                .collect(),
            nodes,
            may_kill_all: [Select::All, Select::Majority { first: NodeId(1) }]
                .iter()
                .all(|select| test.may_aim(FaultKind::Kill, select)),
            is_volatile: plan.own_disks || test.backend.has_volatile_disks(),
            interval: plan.interval,
            failover: plan.election * 5,
            ok_min: plan.ok_min,
        };
        let engine = Arc::new(Engine::new(config, cluster.observer(), recorder.clone()));
        let reader = Arc::downgrade(&engine);
        logs.subscribe(move |line| match reader.upgrade() {
            Some(engine) => {
                engine.line(line);
                ControlFlow::Continue(())
            }
            None => ControlFlow::Break(()),
        });
        let ((alive, dropped), polled) = (mpsc::channel(), Arc::clone(&engine));
        let poll = move || {
            while dropped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                polled.poll();
            }
        };
        tribunal_world_process::Harness::current()
            .spawn_thread("the trigger engine", poll)
            .ok()?;
        Some(Self { engine, _alive: alive })
    }

    /// Returns the interface for the nemesis.
    pub fn handle(&self) -> Arc<dyn Triggers> {
        self.engine.clone()
    }

    /// Stops, and writes what the triggers did into the run directory.
    pub fn finish(self, dir: &Path) -> Result<(), String> {
        self.engine.close();
        let saved = self.engine.record().save(&dir.join(record::FILE));
        saved.map_err(|error| format!("cannot write {}: {error}", record::FILE))
    }
}

/// Makes the disks that exist only for the triggers keep every write, as the test's real disks would.
pub(crate) fn prepare_disks(test: &Test, dir: &Path) -> std::io::Result<()> {
    if !test.composition.triggers.needs_disks || test.plan.own_disks || test.backend.has_volatile_disks() {
        return Ok(());
    }
    let mut nodes = (1..=test.plan.nodes + test.spares()).map(NodeId);
    nodes.try_for_each(|node| tribunal_world_process::cluster::observer::keep_all_writes(dir, node))
}
