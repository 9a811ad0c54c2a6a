//! Servers that are already running, which a built-in client reaches through their URLs. They get no faults.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::LocalBoxFuture;
use itertools::Itertools as _;
use tribunal_clients::{Api, BuiltInClient, Endpoint, Options, Url};
use tribunal_history::{Fault, FaultKind, NodeId};
use tribunal_nemesis::{Effect, FaultError, Permit, Target};
use tribunal_workload::FaultyClient;
use tribunal_world::{TaskLost, World};
use tribunal_world_process::{Harness, MessageClient, ToolEnv};

use super::{BackendDriver, command_for_run_dir, directory_name};
use crate::checks::observations::Observations;
use crate::config::capabilities::{BackendFeature, Capabilities, DiskModel, Leadership, SystemTraits};
use crate::config::client::ClientChoice;
use crate::config::extensions::Extensions;
use crate::config::settings::values::WorldName;
use crate::config::spec::RunSpec;
use crate::config::{Registry, RunConfig};
use crate::execution::phases::PhaseRunner;
use crate::execution::{ActiveRun, Stage};
use crate::support::threads::{block_on, run_on_new_thread};

const NO_FAULTS: &str = "Tribunal cannot inject faults into a server that --url names; describe it in a system file";

/// The longest round trip for which the usual time limits suffice. A transaction takes about eight.
const ROUND_TRIP_USUAL: Duration = Duration::from_millis(30);

/// The largest factor by which a slow link extends the time limits.
const SLOWDOWN_MAX: u32 = 10;

/// The servers that `--url` names. They are the nodes n1, n2 and so on.
#[derive(Clone, Debug)]
pub struct Servers {
    api: &'static Api,
    urls: Vec<Url>,
}

impl Servers {
    pub(super) fn new(config: &RunConfig) -> anyhow::Result<Self> {
        let urls: Vec<Url> = config
            .url
            .iter()
            .map(|url| url.0.clone())
            .try_collect()
            .context("--url")?;
        let apis: Vec<&Api> = urls.iter().map(Api::of).try_collect().context("--url")?;
        ensure!(
            apis.iter().map(|api| api.name).all_equal(),
            "all URLs must have the same scheme"
        );
        ensure!(
            matches!(config.world, WorldName::Process),
            "--url cannot be simulated; remove --world"
        );
        ensure!(
            config.nodes.is_none_or(|nodes| usize::from(nodes) == urls.len()),
            "each --url is one node; remove --nodes"
        );
        ensure!(
            config.nemesis.as_deref().is_none_or(|faults| faults == "none"),
            NO_FAULTS
        );
        Ok(Self { api: apis[0], urls })
    }

    fn endpoints(&self) -> Vec<Endpoint> {
        Vec::from_iter(self.urls.iter().cloned().map(|url| Endpoint { url, node: None }))
    }

    async fn run(&self, run: ActiveRun<'_>) -> Observations {
        let mut seen = Observations::default();
        let client = &run.built_in.expect("the traits name a built-in client").client;
        run.progress.stage(Stage::Start);
        // Not interrupted: an abandoned statement could create a table after the run has removed its tables.
        let set_up = async {
            client.open(self.endpoints())?;
            client.set_up().await
        };
        match set_up.await {
            Ok(()) => {
                run.announce_setup();
                let spec = run.refined_spec();
                let env = run.env.clone();
                let world = ServerWorld {
                    spec: &spec,
                    env,
                    client,
                };
                seen.started = true;
                PhaseRunner::new(ActiveRun { spec: &spec, ..run }, &world)
                    .run(run.schedule, &mut seen)
                    .await;
            }
            Err(error) => seen.harness_errors.push(error.to_string()),
        }
        seen
    }
}

impl BackendDriver for Servers {
    fn traits(&self) -> SystemTraits {
        let mut traits = SystemTraits::new(self.urls.iter().join(", "));
        traits.leadership = Leadership::Ignored;
        traits.disk = DiskModel::Unknown;
        let api = self.api;
        let options = Options::default();
        traits.use_client(ClientChoice { api, options });
        traits
    }

    fn apply_system_file(&self, config: &mut RunConfig, _registry: &mut Registry) -> anyhow::Result<Extensions> {
        config
            .workload
            .get_or_insert_with(|| self.api.workloads[0].0.to_owned());
        Ok(Extensions::default())
    }

    /// Logs in, so that a wrong password or a missing permission is an error before the run starts.
    fn probe(&self, config: &RunConfig, seed: u64) -> anyhow::Result<Capabilities> {
        let options = Options {
            seed,
            workload: config.workload.clone().unwrap_or_default(),
            isolation: config.isolation_level(),
            ..Options::default()
        };
        let client = BuiltInClient::new(self.api, options, None);
        client.open(self.endpoints())?;
        let mut capabilities = Capabilities::new(self.traits(), BTreeSet::new());
        capabilities.system.title = run_on_new_thread(|| block_on(client.check()))??;

        let round_trips = client
            .round_trip()
            .unwrap_or_default()
            .div_duration_f64(ROUND_TRIP_USUAL);
        capabilities.system.slowdown = (round_trips.ceil() as u32).clamp(1, SLOWDOWN_MAX);
        let defaults = &mut capabilities.defaults;
        defaults.time_limit *= capabilities.system.slowdown;
        defaults.op_timeout *= capabilities.system.slowdown;
        defaults.set_load_for_api(self.api);
        defaults.nodes = u16::try_from(self.urls.len()).context("there are too many URLs")?;
        defaults.nemesis = "none";
        defaults.workload_chooses_faults = false;
        let missing = &mut capabilities.missing_features;
        missing.insert(BackendFeature::Triggers, NO_FAULTS.to_owned());
        missing.insert(
            BackendFeature::SnapshotSettings,
            "--url does not take snapshot settings".to_owned(),
        );
        missing.insert(
            BackendFeature::CustomParts,
            "needs a system file instead of --url".to_owned(),
        );
        Ok(capabilities)
    }

    fn run_cluster<'a>(&'a self, run: ActiveRun<'a>) -> LocalBoxFuture<'a, Observations> {
        Box::pin(self.run(run))
    }

    fn name_and_commands(&self, spec: &RunSpec, dir: &Path) -> (String, Vec<String>) {
        // `rerun` contacts the recorded servers only if the user trusts the directory.
        let again = format!("{} --trust --repeat 10", command_for_run_dir("rerun", dir));
        (
            directory_name(dir),
            vec![again, command_for_run_dir("check", dir), spec.record.command()],
        )
    }
}

struct ServerWorld<'a> {
    spec: &'a RunSpec,
    env: ToolEnv,
    client: &'a Arc<BuiltInClient>,
}

impl World for ServerWorld<'_> {
    type Env = ToolEnv;
    type Client = FaultyClient<MessageClient>;
    type Target = NoFaultsTarget;

    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.spec.cluster.nodes).map(NodeId).collect()
    }

    fn env(&self) -> &ToolEnv {
        &self.env
    }

    fn target(&self) -> NoFaultsTarget {
        NoFaultsTarget(self.nodes())
    }

    fn client(&self, number: u32, node: NodeId) -> (ToolEnv, Self::Client) {
        let client = MessageClient::built_in(Arc::clone(self.client), usize::from(node.0) - 1, node, number);
        (self.env.clone(), FaultyClient::new(client, self.spec.config.lie))
    }

    fn spawn<T>(&self, _number: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        let handle = Harness::current().spawn("a client", task);
        async move { handle.await.map_err(|_| TaskLost) }
    }
}

/// Nodes that support no fault.
struct NoFaultsTarget(Vec<NodeId>);

impl Target for NoFaultsTarget {
    fn nodes(&self) -> Vec<NodeId> {
        self.0.clone()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        BTreeSet::new()
    }

    async fn leader(&mut self) -> Option<NodeId> {
        None
    }

    async fn start(&mut self, _: &Fault, _: &[NodeId], _: Permit) -> Result<(), FaultError> {
        Err(FaultError(NO_FAULTS.to_owned()))
    }

    async fn effect(&mut self, _: &Fault, _: &[NodeId]) -> Effect {
        Effect::NotYet(NO_FAULTS.to_owned())
    }

    async fn stop(&mut self, _: &Fault, _: &[NodeId]) -> Result<(), FaultError> {
        Ok(())
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        Ok(())
    }
}
