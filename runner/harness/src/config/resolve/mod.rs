//! Turns what the user requested and what the backend can do into a [`RunSpec`].
//!
//! Nothing here reads a file, the clock or the environment. The only calls that leave this module are the
//! probes in the capabilities, which are constants that are computed on first use.

mod available;
pub mod crash_test;
pub mod ignored;
mod limits;
mod nemesis;
pub mod partial_partitions;
mod quorum;
mod rejected;
mod situations;
pub mod slow_links;
#[cfg(test)]
pub(crate) mod tests;
mod timing;
mod triggers;
mod variants;
mod walk;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use itertools::Itertools as _;
use tribunal_checker::{CheckError, Consistency, Options, convergence};
use tribunal_history::FaultKind;
use tribunal_workload::KeyRotation;
use tribunal_workload::definition::{Profile, Protocol, Workload};
use tribunal_world_process::{DiskMode, Snapshots};

pub use self::available::Feature;
#[cfg(feature = "bundled")]
pub use self::nemesis::SequenceTooLong;
#[cfg(feature = "bundled")]
pub use self::nemesis::needs_volatile_disk;
use crate::config::capabilities::{BackendFeature, Capabilities, Defaults, SystemTraits};
use crate::config::client::SystemClient;
use crate::config::extensions::Extensions;
use crate::config::nemesis::tables::SequenceFile;
use crate::config::settings::values::{LoadShape, consistency_model};
use crate::config::spec::{
    CheckSpec, ClientLimits, ClientSpec, ClusterSpec, ExplicitlyRequested, NemesisSpec, OptionalFeature, PileUpSpec,
    RunRecord, RunSpec, TestKind, UnavailableFeature,
};
use crate::config::{Check, ClientFactory, Registry, RunConfig};
use crate::verdict::untested::CoverageGap;

const DEFAULT_WORKLOAD: &str = "register";
pub const DEFAULT_LIVENESS_BOUND: Duration = Duration::from_secs(15);

/// Number of operations that clients must issue within `--max-outage`, so that some of them are writes.
const OPERATIONS_PER_OUTAGE_MIN: f64 = 30.0;

/// Number of clients in a race: one that keeps the node busy, and those that compete behind it.
const RACERS: u32 = 4;

/// Everything that the user asked for, with the files that it names already read.
pub(crate) struct RunRequest<'a> {
    pub config: RunConfig,
    pub kind: TestKind,
    pub selection: &'a CallerOptions,
    pub extensions: Extensions,
    /// The file that `--nemesis` names, if it names one.
    pub sequence_file: Option<SequenceFile>,
    pub seed: u64,
    pub argv: Vec<String>,
    pub started: String,
}

/// The choices of a caller for which the settings have no flag.
#[derive(Clone, Debug, Default)]
pub struct CallerOptions {
    /// The registered checks and faults that the test uses in addition to those that its settings name.
    pub checks: Vec<String>,
    pub faults: Vec<String>,
    pub client: Option<String>,
    /// The command that repeats the test, if it is not `tribunal run`.
    pub command: Option<String>,
    /// True if `--fail-fast` does not end the run at a crash.
    pub outlasts_crashes: bool,
    /// True if a batch has chosen some of the settings.
    pub is_generated: bool,
}

impl CallerOptions {
    pub fn for_generated_test() -> Self {
        Self {
            is_generated: true,
            ..Self::default()
        }
    }
}

/// Validates every setting, looks up every name, and fills in the defaults.
pub(crate) fn resolve(
    mut request: RunRequest<'_>,
    capabilities: Capabilities,
    registry: &Registry,
) -> anyhow::Result<RunSpec> {
    let capabilities = Arc::new(capabilities);
    let kind = request.kind;
    rejected::check_flags(&request.config, kind)?;

    let given_limits = request.config.limits();
    slow_links::apply_implied_settings(&mut request.config, &capabilities)?;
    partial_partitions::apply_implied_settings(&mut request.config, kind, &capabilities, request.seed);
    let config = &request.config;
    let defaults = &capabilities.defaults;
    require_features(config, &capabilities)?;

    // Without `--workload`, a planted bug selects the workload that exposes it.
    let name = config
        .workload
        .as_deref()
        .or_else(|| crate::config::planted::workload_for_defects(&config.defect));
    let workload = registry.workloads().get(name.unwrap_or(DEFAULT_WORKLOAD))?;
    let profile = workload.profile();
    crate::config::planted::require_reachable(&config.defect, workload.name(), kind.is_simulated())?;

    let cluster = ClusterSpec {
        nodes: config.nodes.unwrap_or(defaults.nodes),
        usual_nodes: defaults.nodes,
        heartbeat: config.heartbeat_interval.unwrap_or(defaults.heartbeat),
        election_timeout: config.election_timeout.unwrap_or(defaults.election_timeout),
        has_volatile_disks: false,
        can_hold_syncs: false,
        network: capabilities.network.unwrap_or_default(),
        upgrade_to: capabilities.upgrade_to.clone(),
    };

    let clients = ClientSpec {
        roles: tribunal_workload::FunctionRoles::default(),
        factory: select_client(&request, &capabilities, &*workload, registry)?,
        count: config
            .concurrency
            .unwrap_or(defaults.concurrency)
            .resolve(cluster.nodes),
        keys: config.keys.unwrap_or(defaults.keys),
        value_bytes: config.value_bytes.unwrap_or(defaults.value_bytes),
        rate: config.rate.unwrap_or(defaults.rate),
        kept_operations: None,
        pile_ups: PileUpSpec::default(),
        reads_followers: false,
        limits: ClientLimits::default(),
        workload,
    };
    ensure!(
        config.delete_share.is_none()
            || clients.factory.protocol() == Protocol::Etcd && clients.workload.name() == "register",
        "--delete-share needs the workload register and etcd's API"
    );
    let time_limit = config.time_limit.unwrap_or(defaults.time_limit);

    // By default, a pass needs ten successful operations a second, or a quarter of the rate if that is lower.
    let slowdown = profile.slowdown * f64::from(capabilities.system.slowdown);
    let default_ok_min = time_limit.as_secs_f64() * 10.0_f64.min(clients.rate / 4.0) / slowdown;

    let (specification, consistency) = resolve_guarantee(config, &capabilities.system, &*clients.workload)?;
    let checks = CheckSpec {
        history: history_checks(&request, clients.workload.name(), specification, registry)?,
        extensions: request.extensions.clone(),
        options: Options {
            time: Some(config.check_time),
            memory_bytes: config.check_memory,
            steps: config.check_steps,
            consistency,
            ..Options::default()
        },
        liveness_bound: config.liveness_bound.unwrap_or(DEFAULT_LIVENESS_BOUND),
        stops_at_crash: config.ends_at_crash || config.fail_fast && !request.selection.outlasts_crashes,
        outlasts_crashes: request.selection.outlasts_crashes,
        ok_min: config.min_ok.unwrap_or((default_ok_min as u64).max(1)),
    };

    let fallback = capabilities.network_fallback.clone().map(|reason| UnavailableFeature {
        request: OptionalFeature::PrivateNetwork,
        reason,
    });
    let mut spec = RunSpec {
        config: RunConfig {
            op_timeout: config
                .op_timeout
                .or((capabilities.system.slowdown > 1).then_some(defaults.op_timeout)),
            ..config.clone()
        },
        kind,
        system: capabilities.system.clone(),
        capabilities: Arc::clone(&capabilities),
        seed: request.seed,
        time_limit,
        record: run_record(&request, &capabilities, clients.workload.name(), &profile),
        cluster,
        clients,
        nemesis: NemesisSpec::new(registry.faults().clone(), [].into()),
        checks,
        requested: ExplicitlyRequested {
            faults: Vec::new(),
            has_final_restart: config.final_restart,
            has_volatile_disk: requests_volatile_disk(config)
                || config.disk.is_none() && defaults.prefers_volatile_disk,
        },
        unavailable: Vec::from_iter(fallback),
    };

    ensure!(
        spec.cluster.election_timeout >= spec.cluster.heartbeat * 5 || !spec.sets_timers(),
        "--election-timeout must be at least five times --heartbeat-interval"
    );
    if requests_volatile_disk(config) {
        spec.available(Feature::VolatileDisk)?;
    }
    spec.system.retired_keys = KeyRotation::default();
    if profile.rotates_keys {
        spec.system.key_rotation = Some(KeyRotation::default());
    }

    // The order matters: each step reads what the earlier ones wrote into `spec`. For example, `--max-outage` sets the
    // default interval between faults, and pile-ups depend on the faults and the triggers.
    limits::bind_keys(&mut spec, &given_limits);
    prepare_availability_check(&mut spec)?;
    nemesis::resolve(&mut spec, &request, &capabilities)?;
    triggers::resolve(&mut spec)?;
    slow_links::schedule_slow_links(&mut spec);
    walk::resolve(&mut spec, &request)?;
    if kind.is_live() {
        quorum::resolve(&mut spec)?;
    }
    partial_partitions::resolve(&mut spec)?;
    timing::resolve(&mut spec)?;
    if spec.config.final_restart {
        spec.available(Feature::FinalRestart)?;
    }
    situations::resolve(&mut spec)?;
    spec.clients.pile_ups = resolve_pile_up_clients(&spec);
    spec.clients.reads_followers = spec.takes_extra_clients()
        && spec.cluster.nodes > 1
        && profile.can_read_after_write
        && !spec.system.has_stale_followers();
    limits::finish(&mut spec, &given_limits);

    record_resolved_defaults(&mut spec, defaults);
    spec.omit_inapplicable_settings(match spec.kind.is_crash() {
        true => crash_test::default_heartbeat(spec.cluster.nodes) * 5,
        false => defaults.election_timeout,
    });
    if request.selection.is_generated {
        spec.omit_ignored_flags();
    }
    Ok(spec)
}

/// Returns the extra clients of a run, as far as their requests could show a violation.
fn resolve_pile_up_clients(spec: &RunSpec) -> PileUpSpec {
    if !spec.takes_extra_clients() || !spec.clients.workload.profile().supports_pile_ups {
        return PileUpSpec::default();
    }

    let can_race = spec
        .supported_functions()
        .is_none_or(|functions| functions.contains("cas"))
        && spec.operation_mix(0).swaps > 0;
    let triggered = spec
        .nemesis
        .triggers
        .triggers
        .iter()
        .map(|trigger| trigger.fault.kind());
    let mut kinds = triggered.chain(spec.nemesis.kinds.clone());
    let can_depose = kinds.any(|kind| kind == FaultKind::Pause || kind.group() == "partition");
    let can_read_stale = can_depose && spec.cluster.nodes > 1 && !spec.checks.allows_stale_reads();

    PileUpSpec {
        racers: if can_race { RACERS } else { 0 },
        readers: if can_read_stale { spec.cluster.nodes.into() } else { 0 },
    }
}

/// Makes sure that the workload and the faults can show an outage that exceeds `--max-outage`.
fn prepare_availability_check(spec: &mut RunSpec) -> anyhow::Result<()> {
    let Some(limit) = spec.config.max_outage else {
        return Ok(());
    };

    ensure!(
        spec.config.load != Some(LoadShape::Bursts),
        "the pauses between bursts would count as outages; remove --load or --max-outage"
    );

    let rate_min = (OPERATIONS_PER_OUTAGE_MIN / limit.as_secs_f64()).ceil();
    ensure!(
        spec.clients.rate >= rate_min,
        "at this rate, the gaps between writes would count as outages; use --rate {rate_min} or more, or raise --max-outage"
    );

    // A fault lasts for at least half of the interval.
    let interval = (limit + Duration::from_secs(1)) * 2;
    spec.config.nemesis_interval.get_or_insert(interval);
    Ok(())
}

/// Records the faults that the default stands for on this system. A repetition gets every default as a flag, so the record
/// also says which of them need not be exercised.
fn record_resolved_defaults(spec: &mut RunSpec, defaults: &Defaults) {
    if defaults.depend_on_seed {
        return;
    }

    let config = &spec.config;
    let flags = &mut spec.record.flags;
    if config.nemesis.is_none() && defaults.default_faults_within.is_some() {
        let kinds = spec.nemesis.kinds.iter().map(|kind| kind.name().to_owned());
        let names = kinds.chain(spec.nemesis.custom.iter().cloned());
        flags.insert(
            "nemesis".to_owned(),
            names.pad_using(1, |_| "none".to_owned()).join(","),
        );
    }

    let optional = [
        (CoverageGap::Faults, config.nemesis.is_none()),
        (
            CoverageGap::PowerFailure,
            config.disk.is_none() && defaults.disk.is_some(),
        ),
    ];
    let optional = optional
        .into_iter()
        .filter_map(|(aspect, is_default)| is_default.then_some(aspect));
    let allowed = optional.chain(config.allow_untested.iter().copied()).sorted().dedup();
    let allowed = allowed.map(CoverageGap::id).join(",");
    flags.extend((!allowed.is_empty()).then(|| ("allow-untested".to_owned(), allowed)));
}

/// Rejects flags for features that the backend lacks.
fn require_features(config: &RunConfig, capabilities: &Capabilities) -> anyhow::Result<()> {
    let features = [
        (
            BackendFeature::SnapshotSettings,
            config.snapshots() != Snapshots::default(),
        ),
        (
            BackendFeature::CatchupEntries,
            config.snapshot_catchup_entries.is_some(),
        ),
    ];

    let system = &capabilities.system;
    ensure!(
        config.etcd_flag.is_empty() || system.takes_etcd_flags(),
        "--etcd-flag needs real nodes of etcd or the bundled store; a system file has its flags in `command`"
    );

    if config.isolation.is_some() {
        let client = capabilities.system.built_in_client.as_ref();
        ensure!(
            client.is_some_and(|client| client.api.has_isolation()),
            "--isolation needs a SQL database: a --url, or a system whose `api` is postgres or mysql"
        );
        ensure!(
            config.isolation_level().is_some(),
            "only `tribunal run` accepts `--isolation all`; name one level"
        );
    }

    let mut requested = features.into_iter().filter(|(_, is_requested)| *is_requested);
    requested.try_for_each(|(feature, _)| capabilities.require(feature))
}

fn requests_volatile_disk(config: &RunConfig) -> bool {
    config.disk.as_deref() == Some(DiskMode::Volatile.name())
}

/// Returns the kind of client, if it can run the workload.
fn select_client(
    request: &RunRequest<'_>,
    capabilities: &Capabilities,
    workload: &dyn Workload,
    registry: &Registry,
) -> anyhow::Result<Arc<dyn ClientFactory>> {
    let system = &capabilities.system;
    let workload_name = workload.name();
    let custom = request.selection.client.as_deref();
    let client = registry
        .clients()
        .get(custom.unwrap_or(SystemClient::name_for(system.protocol)))?;

    if let Some(name) = custom {
        let supported = capabilities.require(BackendFeature::CustomParts);
        supported.map_err(|lack| anyhow!("the client {name} {lack}"))?;
        // Without a system file, replicas are compared through the client.
        ensure!(
            system.protocol == Protocol::Messages
                || system.has_configured_client()
                || client.protocol() == Protocol::Etcd,
            "the client {name} does not use etcd's API, so it needs a system file"
        );
    } else if let Some(built_in) = &system.built_in_client {
        ensure!(
            system.functions.contains_key(workload_name),
            "the {} client does not support the workload {workload_name}; it supports: {}",
            built_in.api.name,
            system.functions.keys().join(", ")
        );
    } else if workload.profile().is_built_in {
        // A system file lists the functions of built-in workloads only.
        capabilities.require(BackendFeature::BuiltInWorkloads)?;
        if let Some(file) = &system.file {
            ensure!(
                system.functions.contains_key(workload_name),
                "the client in {} does not support the workload {workload_name}; it supports: {}",
                file.file_path().display(),
                system.functions.keys().join(", ")
            );
        }
    }

    match client.protocol() {
        protocol if workload.supports(protocol) => Ok(client),
        Protocol::Etcd => bail!(
            "the workload {workload_name} needs your own client; create a system file with `tribunal init` and pass \
             it to --system"
        ),
        _ => bail!("the workload {workload_name} needs a client for etcd's API"),
    }
}

/// Returns the checks of the history. The first is the system file's model, or else the workload's own check.
fn history_checks(
    request: &RunRequest<'_>,
    name: &str,
    specification: Option<&str>,
    registry: &Registry,
) -> anyhow::Result<Vec<Arc<dyn Check>>> {
    let mut checks = Vec::from_iter(request.extensions.model(name));
    ensure!(
        checks.is_empty() || !specification.is_some_and(convergence::is_eventual),
        "your model of {name} cannot be checked for eventual consistency; remove one of them"
    );

    let own = specification.filter(|_| checks.is_empty());
    let selected = request.selection.checks.iter().map(String::as_str);
    for check in own.into_iter().chain(selected).unique() {
        checks.push(registry.checks().get(check)?);
    }
    checks.extend(request.extensions.checks(name));

    ensure!(
        !checks.is_empty(),
        "nothing checks the workload {name}; give it a model or a check"
    );
    Ok(checks)
}

/// Returns the specification and the model for what the flag or else the system guarantees. No model means the strongest.
fn resolve_guarantee<'a>(
    config: &RunConfig,
    system: &SystemTraits,
    workload: &'a dyn Workload,
) -> anyhow::Result<(Option<&'a str>, Option<Consistency>)> {
    let own = workload.specification();
    let workload = workload.name();
    let (source, name) = match (config.consistency.as_deref(), system.guarantee(workload)) {
        (Some(name), _) => ("--consistency".to_owned(), name),
        (None, Some(name)) => (format!("guarantees.{workload}"), name),
        (None, None) => return Ok((own, None)),
    };

    if name == convergence::EVENTUAL {
        let eventual = own.and_then(convergence::eventual_specification);
        ensure!(
            eventual.is_some(),
            "{source}: eventual consistency applies to set, counter and register, not to {workload}"
        );
        return Ok((eventual, None));
    }

    let model = consistency_model(name).map_err(|error| anyhow!("{source}: {error}"))?;
    if let Some(own) = own
        && let Err(error @ CheckError::NoSuchConsistency { .. }) =
            tribunal_checker::check(own, &[], &Options::default().under(model))
    {
        bail!("{source}: {error}");
    }
    Ok((own, Some(model)))
}

/// Returns the value of `--nemesis`, or its default.
fn fault_list<'a>(config: &'a RunConfig, defaults: &Defaults, profile: &Profile) -> &'a str {
    let of_workload = profile.default_faults.filter(|_| defaults.workload_chooses_faults);
    config.nemesis.as_deref().or(of_workload).unwrap_or(defaults.nemesis)
}

fn run_record(request: &RunRequest<'_>, capabilities: &Capabilities, workload: &str, profile: &Profile) -> RunRecord {
    let defaults = &capabilities.defaults;
    let mut config = with_defaults(request.config.with_seed(request.seed), defaults, profile);
    config.workload = Some(workload.to_owned());

    let default_flags = with_defaults(RunConfig::default(), defaults, &Profile::default()).flags();
    let mut changed_flags = config.requested_flags();
    changed_flags.retain(|flag, value| default_flags.get(flag) != Some(value));

    // A repetition must get the same network, even on a machine where `auto` would choose another one.
    config.network = capabilities.network;
    RunRecord {
        argv: request.argv.clone(),
        started: request.started.clone(),
        flags: config.flags(),
        changed_flags,
        fault_list: config.nemesis.unwrap_or_default(),
        sequence: request.sequence_file.as_ref().map(|file| Arc::clone(&file.text)),
        command: request.selection.command.clone(),
    }
}

/// Writes the defaults into the settings, so that a run repeats even after a later release has changed them.
fn with_defaults(mut config: RunConfig, defaults: &Defaults, profile: &Profile) -> RunConfig {
    config.system = config.url.is_empty().then(|| config.system().to_owned());
    config.nemesis = Some(fault_list(&config, defaults, profile).to_owned());
    config.workload.get_or_insert_with(|| DEFAULT_WORKLOAD.to_owned());
    config.concurrency.get_or_insert(defaults.concurrency);
    config.time_limit.get_or_insert(defaults.time_limit);
    config.op_timeout.get_or_insert(defaults.op_timeout);
    config.liveness_bound.get_or_insert(DEFAULT_LIVENESS_BOUND);
    config.disk = config.disk.or(defaults.disk.map(str::to_owned));

    if !defaults.depend_on_seed {
        config.nodes.get_or_insert(defaults.nodes);
        config.keys.get_or_insert(defaults.keys);
        config.value_bytes.get_or_insert(defaults.value_bytes);
        config.rate.get_or_insert(defaults.rate);
        config.heartbeat_interval.get_or_insert(defaults.heartbeat);
        config.election_timeout.get_or_insert(defaults.election_timeout);
    }
    config
}
