//! Systems whose nodes are real processes: the bundled store, etcd, and those that a system file describes.

pub(crate) mod bisect_divergence;
mod cluster;
mod hosts;
pub mod reproduce;
pub mod start_notices;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use futures_util::future::LocalBoxFuture;
use tribunal_history::file::replace;
use tribunal_history::{AnomalyClass, FaultKind, NodeId, Report, Schedule};
use tribunal_reports::shell_word;
use tribunal_workload::definition::Protocol;
use tribunal_world_process::cluster::observer::keep_all_writes;
use tribunal_world_process::network::PRIVATE_FAULTS;
use tribunal_world_process::system::file::{ApiSettings, ClientKind, Nodes, StatusChecks};
use tribunal_world_process::{ClusterConfig, DiskMode, NetworkMode, System, SystemFile, helper};

use super::{BackendDriver, command_for_run_dir, directory_name};
use crate::checks::agreement::MinimalRepro;
use crate::checks::observations::Observations;
use crate::config::capabilities::{
    BackendFeature, Capabilities, DiskModel, Leadership, ReplicaComparison, SystemTraits,
};
use crate::config::client::ClientChoice;
use crate::config::extensions::Extensions;
use crate::config::quorum::QuorumPromise;
use crate::config::settings::values::PerNode;
use crate::config::spec::RunSpec;
use crate::config::variation::with_options;
use crate::config::{Registry, RunConfig};
use crate::execution::ActiveRun;
use crate::output::RunError;

/// The faults that every store must tolerate, and that need nothing but its processes and their links.
const BASIC_FAULTS: [FaultKind; 6] = [
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::IsolateInbound,
    FaultKind::IsolateOutbound,
    FaultKind::LinkDelay,
];

/// Returns the system that `--system` names.
pub(super) fn parse_system(config: &RunConfig) -> anyhow::Result<System> {
    let disk = config.disk.as_deref().unwrap_or(DiskMode::Volatile.name());
    let system = System::parse(config.system(), disk, &config.defect, &config.system_files)?;
    crate::config::planted::check_names(&config.defect)?;
    Ok(system)
}

/// Returns the system that `--upgrade-to` names. Options alone apply to the same system file.
fn other_version(system: &System, config: &RunConfig, text: &str) -> anyhow::Result<System> {
    let is_option = system.file().is_some() && text.split_once('=').is_some_and(|(name, _)| !name.contains([':', '/']));
    let other = match is_option {
        true => system.other_version(&with_other_options(config.system(), text), &config.system_files)?,
        false => system.other_version(text, &config.system_files)?,
    };
    other.file().map(SystemFile::require_installed).transpose()?;
    Ok(other)
}

/// Returns a system with these options in place of those that have the same names.
fn with_other_options(system: &str, options: &str) -> String {
    let (file, own) = system.split_once(':').unwrap_or((system, ""));
    let name = |option: &str| option.split('=').next().unwrap_or_default().to_owned();
    let replaced = Vec::from_iter(options.split(',').map(name));
    let kept = own
        .split(',')
        .filter(|option| !option.is_empty() && !replaced.contains(&name(option)));
    with_options(file, &Vec::from_iter(kept.chain([options]).map(str::to_owned)))
}

/// A system file without a `name` is called by its file name, unless that says less than its directory's.
fn title(system: &System) -> String {
    let file_name = system.file().and_then(|file| {
        let name = file.file_path().file_name()?.to_str()?;
        (!file.has_key("name") && name != "store.toml" && name.ends_with(".toml")).then(|| name.to_owned())
    });
    file_name.unwrap_or_else(|| format!("{} {}", system.name(), system.version()).trim_end().to_owned())
}

impl BackendDriver for System {
    fn traits(&self) -> SystemTraits {
        let mut traits = SystemTraits::new(title(self));
        traits.takes_catchup_entries = self.keeps_entries();
        traits.can_probe_quorum = true;
        traits.status_checks = StatusChecks::default().for_etcd_api();
        traits.quorum = Some(QuorumPromise::Durable);
        traits.program = self.file().is_none().then(|| self.program().to_owned());
        match self {
            Self::Builtin(store) if store.disk == DiskMode::Volatile => traits.disk = DiskModel::Volatile,
            Self::Builtin(_) | Self::Etcd(_) => {}
            Self::File(file) => {
                fill_traits_from_file(file, &mut traits);
                traits.can_add_nodes = file.has_membership() && self.require_local_nodes().is_ok();
            }
        }
        traits.takes_extra_clients = !traits.is_embedded();
        traits.promises_progress_on_slow_links = matches!(self, Self::Builtin(_));
        traits.promises_progress_under_partial_partitions = matches!(self, Self::Builtin(_));
        traits
    }

    fn apply_system_file(&self, config: &mut RunConfig, registry: &mut Registry) -> anyhow::Result<Extensions> {
        let Some(file) = self.file() else {
            return Ok(Extensions::default());
        };

        file.require_installed()?;
        let extensions = Extensions::new(file, registry)?;
        extensions.register(registry);

        let first_custom = extensions.workload_names().next();
        let first_listed = file.default_workload().map(|workload| workload.name());
        let of_api = file.client.api.as_ref().map(|api| api.options.workload.as_str());
        let workload = of_api.or(first_listed).or(first_custom);
        let workload = workload.unwrap_or(tribunal_workload::Workload::Register.name());
        config.workload.get_or_insert_with(|| workload.to_owned());

        // A file that chooses its own faults still gets the probes of its promise.
        config.probes_usual_quorum |=
            config.nemesis.is_none() && config.time_limit.is_none() && config.trigger.is_empty();

        // Flags take precedence over the system file.
        config.nodes = config.nodes.map(|nodes| file.roles.total(nodes)).or(file.count());
        config.liveness_bound = config.liveness_bound.or(file.timeouts.recovery);
        config.op_timeout = config.op_timeout.or(file.timeouts.operation);
        config.max_outage = config.max_outage.or(file.timeouts.outage);
        config.nemesis = config.nemesis.take().or_else(|| extensions.nemesis.faults.clone());

        if let Some(nodes) = config.nodes {
            self.require_size(nodes)
                .with_context(|| format!("cannot use --nodes {nodes}"))?;
        }
        Ok(extensions)
    }

    fn probe(&self, config: &RunConfig, _seed: u64) -> anyhow::Result<Capabilities> {
        ensure!(
            !matches!(self, Self::Builtin(_)) || helper::is_tribunal(&helper::path()),
            "cannot run the bundled store: {}",
            helper::INSTALL
        );

        let hosts = hosts::probe(self, config)?;
        let mut capabilities = Capabilities::new(self.traits(), BTreeSet::new());

        let faults_with_commands = BTreeSet::from_iter(self.file().iter().flat_map(|file| file.faults.keys().copied()));
        let supported = self.kinds();
        for kind in supported.iter().copied().chain(PRIVATE_FAULTS) {
            let needs_private_network = !supported.contains(&kind);
            // A fault that the system file implements with its own commands needs nothing from the hosts.
            let error = match (hosts.lacks)(kind).filter(|_| !faults_with_commands.contains(&kind)) {
                Some(lack) => format!("{kind} needs {lack}"),
                None if needs_private_network && hosts.network != Some(NetworkMode::Private) => {
                    match hosts.network_fallback {
                        Some(_) => {
                            format!("{kind} needs the private network, which is unavailable; see `tribunal doctor`")
                        }
                        None => format!("{kind} is not possible with proxies; use --network private"),
                    }
                }
                None => {
                    capabilities.faults.insert(kind);
                    continue;
                }
            };
            capabilities.missing_faults.insert(kind, error);
        }

        let defaults = &mut capabilities.defaults;
        let unfair = &mut capabilities.unfair_faults;
        match self {
            Self::Builtin(_) => defaults.disk = Some(DiskMode::Volatile.name()),
            // etcd takes a truncated log for one that a crash tore, and forgets writes that it had acknowledged.
            Self::Etcd(_) => unfair.extend([FaultKind::CutFile, FaultKind::OldFiles]),
            Self::File(file) => {
                // Older files have valid checksums, and few stores promise to detect them.
                unfair.insert(FaultKind::OldFiles);
                // Each client is a process of its own.
                defaults.concurrency = PerNode::each(2);
                defaults.prefers_volatile_disk = file.has_volatile_disk;
                defaults.nemesis = "all";
                defaults.default_faults_within = Some(faults_with_commands.into_iter().chain(BASIC_FAULTS).collect());
            }
        }
        if let Some(client) = &capabilities.system.built_in_client {
            defaults.set_load_for_api(client.api);
        }

        let missing = &mut capabilities.missing_features;
        missing.extend(
            hosts
                .volatile_disk_error
                .map(|error| (BackendFeature::VolatileDisk, error)),
        );
        if let Some(Err(error)) = self.file().map(SystemFile::require_functions) {
            missing.insert(BackendFeature::BuiltInWorkloads, error.to_string());
        }
        if self.is_running() {
            missing.insert(BackendFeature::Triggers, super::NO_TRIGGERS.to_owned());
        }
        if self.file().is_some() {
            let error =
                "--snapshot-catchup-entries needs etcd or the bundled store; a system file has its flags in `command`";
            missing.insert(BackendFeature::CatchupEntries, error.to_owned());
        } else if !self.keeps_entries() {
            let version = self.version();
            let error = format!("--snapshot-catchup-entries needs etcd 3.6 or later, but this is etcd {version}");
            missing.insert(BackendFeature::CatchupEntries, error);
        }

        let other_version = config
            .upgrade_to
            .as_deref()
            .map(|other| other_version(self, config, other));
        Ok(Capabilities {
            volatile_disks: Some(hosts.volatile_disks),
            network: hosts.network,
            network_fallback: hosts.network_fallback,
            upgrade_to: other_version.transpose()?,
            ..capabilities
        })
    }

    /// Makes disks that exist only to show file operations keep every write, as the real disk would.
    fn prepare(&self, spec: &RunSpec, dir: &Path, _schedule: &Schedule) -> Result<(), RunError> {
        if !spec.watches_disks() || spec.disk_model().loses_unsynced_writes() {
            return Ok(());
        }
        let mut nodes = (1..=spec.cluster.nodes + spec.spare_node_count()).map(NodeId);
        let prepared = nodes.try_for_each(|node| keep_all_writes(dir, node));
        prepared.map_err(RunError::write(dir))
    }

    fn run_cluster<'a>(&'a self, run: ActiveRun<'a>) -> LocalBoxFuture<'a, Observations> {
        Box::pin(cluster::run(self, run))
    }

    fn runs_collide(&self) -> bool {
        hosts::concurrent_runs_conflict(self)
    }

    fn require_crash_test(&self, nodes: Option<u16>) -> anyhow::Result<()> {
        let name = self.name();
        self.require_local_nodes()
            .with_context(|| format!("a crash test needs the nodes of {name} on this machine"))?;
        if nodes.is_none() {
            self.require_size(1)
                .with_context(|| format!("without --nodes, a crash test has one node of {name}"))?;
        }
        Ok(())
    }

    fn crash_test_cluster(
        &self,
        spec: &RunSpec,
        options: &mut Vec<String>,
        dir: &Path,
    ) -> anyhow::Result<ClusterConfig> {
        let mut system = self.clone();
        if !options.is_empty() {
            let varied = with_options(spec.config.system(), options);
            let varied = System::parse(&varied, DiskMode::Real.name(), &[], &spec.config.system_files)?;

            // All workers share one build.
            match varied.file().map(|file| &file.build) == self.file().map(|file| &file.build) {
                true => system = varied,
                false => options.clear(),
            }
        }
        Ok(ClusterConfig {
            heartbeat: spec.cluster.heartbeat,
            election: spec.cluster.election_timeout,
            snapshots: spec.config.snapshots(),
            seed: spec.seed,
            ..ClusterConfig::new(system, spec.cluster.nodes, dir)
        })
    }

    fn narrow<'a>(&'a self, run: ActiveRun<'a>, seen: &'a Observations) -> LocalBoxFuture<'a, Option<MinimalRepro>> {
        Box::pin(cluster::find_diverging_request(self, run, seen))
    }

    fn name_and_commands(&self, spec: &RunSpec, dir: &Path) -> (String, Vec<String>) {
        let mut commands = Vec::new();
        // A test in Rust may have parts that the command line does not know.
        if spec.record.command.is_none() {
            // `rerun` starts a program only if the command line names it.
            let system = spec.record.flags.get("system");
            let system = system.filter(|system| Self::names_program(system));
            let system = system.map_or_else(String::new, |system| format!(" --system {}", shell_word(system)));
            let flags = &spec.record.flags;
            let needs_trust = flags.contains_key("upgrade-to") || flags.contains_key("etcd-flag");
            let trust = if needs_trust { " --trust" } else { "" };
            commands.push(format!(
                "{}{system}{trust} --repeat 10",
                command_for_run_dir("rerun", dir)
            ));
            commands.push(command_for_run_dir("check", dir));
        }
        commands.push(spec.record.command());
        (directory_name(dir), commands)
    }

    /// Writes how to reproduce the first finding without Tribunal, if etcd and etcdctl are enough for that.
    fn attach(&self, _spec: &RunSpec, dir: &Path, report: &Report, seen: &Observations) -> Result<(), RunError> {
        let Self::Etcd(etcd) = self else { return Ok(()) };
        let tested = reproduce::EtcdBinary {
            name: &format!("etcd {}", etcd.version),
            program: &etcd.binary,
        };
        let mut findings = report.findings.iter();
        let ended_lease = findings.find(|finding| finding.class == AnomalyClass::LeaseEndedEarly);
        let text = match (&seen.narrowed, ended_lease) {
            (Some(minimal), _) => {
                let key = minimal.finding.key.as_deref().unwrap_or_default();
                reproduce::members_differ(tested, minimal.finding.sentence.as_str(), &minimal.asked, key)
            }
            (None, Some(finding)) => reproduce::lease_ended(tested, finding.sentence.as_str()),
            (None, None) => return Ok(()),
        };
        let path = dir.join(reproduce::FILE);
        replace(&path, text.as_bytes()).map_err(RunError::write(path))
    }
}

fn fill_traits_from_file(file: &Arc<SystemFile>, traits: &mut SystemTraits) {
    traits.file = Some(Arc::clone(file));
    let has_etcd_api = matches!(file.client.kind, ClientKind::Etcd(_));
    if !has_etcd_api {
        traits.protocol = Protocol::Messages;
    }
    for (workload, functions) in file.functions() {
        traits.functions.insert(workload.to_string(), functions.clone());
    }

    traits.quorum = file.quorum.as_ref().map(|quorum| match quorum.is_durable() {
        true => QuorumPromise::Durable,
        false => QuorumPromise::Replicated,
    });
    traits.status_checks = match file.status {
        _ if has_etcd_api && !file.has_status_command() => file.status_checks.for_etcd_api(),
        Some(_) => file.status_checks,
        None => StatusChecks::NONE,
    };
    traits.leadership = match file.leader.is_some() || file.status.is_some() {
        true => Leadership::Named,
        false => Leadership::Unknown,
    };
    traits.replica_comparison = ReplicaComparison::Never;

    if let Nodes::Running(_) = file.nodes {
        traits.disk = DiskModel::Unknown;
        traits.may_hold_old_data = true;
    }
    if let Some(ApiSettings { api, options, .. }) = file.client.api.clone() {
        traits.use_client(ClientChoice { api, options });
    }
}
