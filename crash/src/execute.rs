//! Runs the nodes once: with a workload, or to recover from a crash state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::bail;
use tokio::time::sleep;
use tribunal_clients::BuiltInClient;
use tribunal_history::NodeId;
use tribunal_nemesis::{Nemesis, Target as _};
use tribunal_reports::outage::IdleStacks;
use tribunal_world_process::cluster::RecordedCluster;
use tribunal_world_process::disk::{RecordingSettings, monotonic_ns};
use tribunal_world_process::{ClusterTarget, ProcessWorld, ToolEnv, log_tail};

use super::execution_record::ExecutionRecord;
use super::history::ClientOperation;
use super::nodes::{ClusterFiles, Nodes};
use super::plan::NodeRoles;
use super::saved::ClusterSetup;
use super::shared::SharedSearchState;
use super::symptom::Symptom;
use tribunal_harness::checks::load::SAMPLE_INTERVAL;
use tribunal_harness::config::nemesis::trigger_set::KILL;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::config::variation::SettingsVariation;
use tribunal_harness::config::{BoxClient, ClientContext, Node};
use tribunal_harness::execution::inspection::inspect;
use tribunal_harness::execution::tour::TourStatuses;
use tribunal_harness::support::nanos;
use tribunal_harness::support::threads::lock;

/// Interval between checks of the running nodes.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The reason why a run ends early.
pub(super) enum AbortReason {
    Store(Symptom),
    Harness(anyhow::Error),
}

impl From<Symptom> for AbortReason {
    fn from(symptom: Symptom) -> Self {
        Self::Store(symptom)
    }
}

impl From<anyhow::Error> for AbortReason {
    fn from(error: anyhow::Error) -> Self {
        Self::Harness(error)
    }
}

/// A worker's nodes, with their settings.
pub(super) struct ClusterExecutor<'a> {
    pub shared: &'a SharedSearchState,
    /// The test, with `variation` applied.
    pub spec: RunSpec,
    pub variation: SettingsVariation,
    pub dir: PathBuf,
    pub env: ToolEnv,
    /// The client of a single node's last recovery. A client process often takes as long to start as the node, so it is
    /// kept as long as its last operation succeeded.
    pub kept_client: RefCell<Option<BoxClient>>,
    pub cluster: RecordedCluster,
    pub statuses: Arc<TourStatuses>,
}

/// One run of the nodes, while it lasts.
pub(super) struct ClusterSession<'a> {
    pub executor: &'a ClusterExecutor<'a>,
    pub nodes: Nodes<'a>,
    /// The time that each stage may take.
    pub patience: Duration,
    /// The operations of all clients, in the order of their invocations.
    pub steps: Arc<Mutex<Vec<ClientOperation>>>,
    /// The faults of the tour, apart from its kills, which must also collect the recordings.
    pub nemesis: tokio::sync::Mutex<Nemesis<ToolEnv, ClusterTarget>>,
    pub execution: RefCell<ExecutionRecord>,
}

impl<'a> ClusterExecutor<'a> {
    pub(crate) fn open(
        shared: &'a SharedSearchState,
        mut variation: SettingsVariation,
        dir: PathBuf,
    ) -> anyhow::Result<Self> {
        let spec = shared.test.spec.with_variation(&variation);
        let mut config = shared
            .test
            .backend
            .driver()
            .crash_test_cluster(&spec, &mut variation.options, &dir)?;
        config.built_in = spec
            .built_in_client()
            .map(|choice| Arc::new(BuiltInClient::new(choice.api, choice.options, None)));
        config.network = spec.cluster.network;
        config.workload = Some(spec.clients.workload.name().to_owned());
        config.etcd_flags.clone_from(&spec.config.etcd_flag);
        let statuses = Arc::<TourStatuses>::default();
        Ok(Self {
            shared,
            cluster: RecordedCluster::open(config, statuses.clone())?,
            statuses,
            env: ToolEnv::new(spec.seed),
            spec,
            variation,
            dir,
            kept_client: RefCell::default(),
        })
    }

    pub(crate) fn setup(&self) -> ClusterSetup<'_> {
        ClusterSetup {
            spec: &self.spec,
            variation: &self.variation,
            cluster: &self.cluster,
        }
    }

    pub(crate) fn roles(&self) -> NodeRoles {
        let cluster = self.cluster.cluster();
        let nodes = cluster.hosts().into_iter();
        let (replicas, supporting) = nodes.clone().partition(|node| cluster.serves_clients(*node));
        NodeRoles {
            replicas,
            supporting,
            killable: nodes
                .filter(|node| !self.shared.plan.is_cluster || cluster.target().may_hit(&KILL, *node))
                .collect(),
        }
    }

    pub(crate) fn connect(&self, number: u32, node: NodeId) -> BoxClient {
        let cluster = self.cluster.cluster();
        self.spec.clients.factory.client(&ClientContext {
            world: &ProcessWorld::new(self.env.clone(), cluster),
            number,
            node: Node::from_cluster(cluster, node),
            workload: self.spec.clients.workload.name(),
        })
    }

    /// Returns the end of each node's output in the last run.
    pub(crate) fn log_tails(&self) -> BTreeMap<NodeId, String> {
        let nodes = self.cluster.cluster().hosts().into_iter();
        nodes
            .map(|node| (node, log_tail(&self.cluster.log(node), 200)))
            .collect()
    }

    /// Runs a script on nodes that have these files, and kills them afterward. Returns `None` if the test was stopped.
    pub(crate) async fn execute(
        &self,
        files: &ClusterFiles,
        settings: RecordingSettings,
        patience: Duration,
        script: impl AsyncFnOnce(&ClusterSession<'_>) -> Result<(), AbortReason>,
    ) -> anyhow::Result<Option<ExecutionRecord>> {
        self.cluster.clear_logs()?;
        if self.kept_client.borrow().is_none() {
            self.cluster.reset_probes();
        }
        let session = ClusterSession {
            executor: self,
            nodes: Nodes::new(&self.cluster, files, settings),
            patience,
            steps: Arc::default(),
            nemesis: Nemesis::new(self.env.clone(), self.cluster.cluster().target(), ()).into(),
            execution: RefCell::default(),
        };
        let nodes = &session.nodes;

        let began_ns = monotonic_ns();
        let mut ended = tokio::select! {
            biased;
            ended = self.watch_for_node_failure(&session) => ended,
            ended = script(&session) => ended,
        };
        let mut execution = session.execution.take();
        execution.end_ns = monotonic_ns();
        execution.sampled = self.statuses.end(|| self.roles().replicas).map(Box::new);
        if let Err(AbortReason::Store(symptom)) = &mut ended
            && symptom.is_timeout
        {
            symptom.inspection = Some(Box::new(inspect(self.cluster.cluster(), &IdleStacks::default()).await));
        }
        session.nemesis.lock().await.undo_all().await?;

        let symptom = match ended {
            Ok(()) => None,
            Err(AbortReason::Store(mut symptom)) => {
                if symptom.is_timeout {
                    let wait_ns = execution.end_ns.saturating_sub(nanos(patience))..execution.end_ns;
                    symptom.starvation = execution.load.describe_cpu_starvation(&wait_ns).map(Box::from);
                }
                Some(symptom)
            }
            Err(AbortReason::Harness(error)) => return Err(error),
        };
        // A client often notices an exit first.
        execution.symptom = nodes
            .protocol_error()
            .or(symptom)
            .map(|symptom| nodes.detect_node_exit().unwrap_or(symptom));
        execution.disks = nodes.finish().await?;
        if let Some(error) = self.cluster.harness_error() {
            bail!(error);
        }

        execution.steps = std::mem::take(&mut lock(&session.steps));
        let first_success = execution.steps.iter().find(|step| step.is_ok());
        execution.first_success_after = first_success.map(|step| Duration::from_nanos(step.completed_ns - began_ns));
        Ok((!self.shared.is_stopped()).then_some(execution))
    }

    /// Completes when a node misbehaves, or without a symptom when the test is stopped.
    async fn watch_for_node_failure(&self, session: &ClusterSession<'_>) -> Result<(), AbortReason> {
        let nodes = &session.nodes;

        // Most recoveries end before the first sample, and so pay nothing for it.
        let mut sampled = Instant::now();
        while !self.shared.is_stopped() {
            sleep(WATCH_INTERVAL).await;
            if sampled.elapsed() >= SAMPLE_INTERVAL {
                sampled = Instant::now();
                let load = &session.execution.borrow().load;
                load.sample(monotonic_ns(), self.cluster.cluster().thread_times());
            }

            if let Some(symptom) = nodes
                .detect_node_exit()
                .or_else(|| nodes.protocol_error())
                .or_else(|| nodes.detect_excessive_output())
            {
                return Err(symptom.into());
            }
        }
        Ok(())
    }
}
