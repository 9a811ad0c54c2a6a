//! Turns settings into a test: validates every value, looks up every name, and fills in the defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use itertools::Itertools as _;
use tribunal_history::FaultKind;
use tribunal_nemesis::Script;
use tribunal_store::defect::{Defect, Defects};
use tribunal_world_process::system::file::Nodes;
use tribunal_world_process::{DiskMode, Snapshots, System, SystemFile, helper, try_own_disks};
use tribunal_world_simulation::swarm::{self, Shape};

use super::Settings;
use super::network::NetworkChoice;
use super::values::{PerNode, WorldName, consistency};
use crate::client::SystemClient;
use crate::extensions::Extensions;
use crate::fault::{as_kind, surrounding};
use crate::nemesis::tables::SequenceFile;
use crate::nemesis::{Composition, sequence_named};
use crate::plan::Simulated;
use crate::{Backend, Check, ClientFactory, Fault, Plan, Profile, Protocol, Registry, Test, Workload, record};

/// Faults that only need the system's processes and their links.
const USUAL: [FaultKind; 6] = [
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::IsolateInbound,
    FaultKind::IsolateOutbound,
    FaultKind::LinkDelay,
];

/// Registered parts that a test uses in addition to those that its settings name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub checks: Vec<String>,
    pub faults: Vec<String>,
    pub client: Option<String>,
}

impl Settings {
    /// Resolves the settings, with the names in `registry`.
    ///
    /// # Errors
    /// Returns an error if a name is unknown, or if the settings do not fit together.
    pub fn test(&self, registry: &Registry) -> anyhow::Result<Test> {
        self.resolve(registry, &Selection::default())
    }

    /// Resolves the settings to plain data, with the built-in names.
    ///
    /// # Errors
    /// Returns the errors of [`Settings::test`].
    pub fn plan(&self) -> anyhow::Result<Plan> {
        let test = self.test(&Registry::default())?;
        test.to_plan().context("the test has parts that a plan cannot describe")
    }

    pub(crate) fn resolve(&self, registry: &Registry, selection: &Selection) -> anyhow::Result<Test> {
        let system = System::parse(self.system(), self.disk(), &self.defect)?;
        let is_bundled = matches!(system, System::Builtin(_)) && self.world == WorldName::Process;
        ensure!(
            !is_bundled || helper::is_tribunal(&helper::path()),
            "cannot run the bundled store: {}",
            helper::INSTALL
        );
        let Some(file) = system.file() else {
            return self.resolve_for(system, registry, selection, Extensions::default());
        };
        file.require_installed()?;
        let (extensions, mut registry) = (Extensions::load(file)?, registry.clone());
        extensions.register(&mut registry);
        self.described_by(file, &extensions)?
            .resolve_for(system, &registry, selection, extensions)
    }

    /// Returns the same settings, with values from the system file for those that are not given.
    fn described_by(&self, file: &SystemFile, extensions: &Extensions) -> anyhow::Result<Self> {
        let own = extensions
            .workload_names()
            .next()
            .filter(|_| file.functions().is_empty());
        let default = own.unwrap_or(file.default_workload().name());
        let details = file.details()?;
        let nodes = self.nodes.map(|nodes| details.roles.total(nodes));
        let given = Self {
            workload: Some(self.workload.clone().unwrap_or_else(|| default.to_owned())),
            nodes: nodes.or_else(|| file.count()),
            liveness_bound: self.liveness_bound.or(details.timeouts.recovery),
            nemesis: self.nemesis.clone().or_else(|| extensions.nemesis.faults.clone()),
            ..self.clone()
        };
        if let Nodes::Running(endpoints) = &file.nodes
            && given.nodes.map(usize::from) != Some(endpoints.len())
        {
            bail!(
                "{} lists {} endpoints; remove --nodes",
                file.path.display(),
                endpoints.len()
            );
        }
        Ok(given)
    }

    fn resolve_for(
        &self,
        system: System,
        registry: &Registry,
        selection: &Selection,
        extensions: Extensions,
    ) -> anyhow::Result<Test> {
        let workload = registry.workloads().get(self.workload())?;
        let (name, profile) = (workload.name(), workload.profile());
        let client = self.client(&system, &*workload, registry, selection)?;
        let checks = checks(&*workload, registry, selection, &extensions)?;
        let guarantee = system.file().and_then(|file| file.guarantees.get(&name.parse().ok()?));
        let consistency =
            guarantee.map(|model| consistency(model).map_err(|error| anyhow!("guarantees.{name}: {error}")));
        let chosen = self.consistency.as_deref();
        let chosen =
            chosen.map(|model| super::values::consistency(model).map_err(|error| anyhow!("--consistency: {error}")));
        let consistency = chosen.or(consistency).transpose()?;
        let seed = match self.seed {
            Some(seed) => seed,
            None => draw_seed()?,
        };
        let mut possible = match self.world {
            WorldName::Process => system.kinds(),
            WorldName::Simulation => tribunal_world_simulation::ABILITIES.into(),
        };
        let network = NetworkChoice::new(self, &system)?;
        network.allow(&system, &mut possible, self.nemesis(&profile))?;
        let mut weather = swarm::environment(seed);
        if profile.needs_steady_clocks {
            possible.retain(|kind| ![FaultKind::ClockDrift, FaultKind::ClockJump].contains(kind));
            weather.drift_max_ppm = 0;
        }
        let sequence = sequence_named(self.nemesis(&profile), &extensions.nemesis, registry)?;
        let all = || {
            std::iter::once("all")
                .chain(extensions.faults.keys().map(String::as_str))
                .join(",")
        };
        let listed = sequence.as_ref().map(SequenceFile::faults);
        let listed = listed.or_else(|| (self.nemesis(&profile) == "all").then(all));
        let (nemesis, faults) = split_faults(listed.as_deref().unwrap_or(self.nemesis(&profile)), registry, selection)?;
        let script = script(&nemesis, &possible)?;
        let mut kinds = match script {
            Some(script) => script.kinds(),
            None => tribunal_nemesis::parse_kinds(&nemesis, &possible)?,
        };
        if self.nemesis.is_none() && self.is_described() {
            // The faults that every store must tolerate, and those that its own file describes.
            let own = |kind: &FaultKind| system.file().is_some_and(|file| file.faults.contains_key(kind));
            kinds.retain(|kind| USUAL.contains(kind) || own(kind));
        }
        for fault in &faults {
            let name = fault.name();
            if let Some(kind) = fault.during() {
                ensure!(
                    possible.contains(&kind),
                    "the fault {name} needs {kind}, which this system does not support"
                );
            }
            match as_kind(&**fault) {
                Some(kind) => drop(kinds.insert(kind)),
                None if self.world != WorldName::Process => bail!("the fault {name} needs real processes"),
                None if script.is_some() => bail!("the fault {name} cannot be combined with the sequence {nemesis}"),
                None => ensure!(
                    fault.during().is_none_or(|kind| surrounding(kind, &[]).is_some()),
                    "the fault {name} can happen only during a kill, a pause or an isolation"
                ),
            }
        }
        if nemesis == "all" && matches!(system, System::Etcd(_)) {
            // etcd takes such a log for one that was cut by a crash, and forgets writes that it had acknowledged.
            kinds.remove(&FaultKind::CutFile);
        }
        if nemesis == "all" && !matches!(system, System::Builtin(_)) {
            // Older files have valid checksums, and few stores promise to detect them.
            kinds.remove(&FaultKind::OldFiles);
        }
        let own_disks = self.own_disks(&system, &nemesis, &mut kinds)?;
        let upgrade_to = self.upgrade(&system, &nemesis, &mut kinds)?;
        let Shape {
            nodes,
            keys,
            value_bytes,
            rate,
            heartbeat,
            election,
        } = self.shape(seed);
        if election < heartbeat * 5 {
            bail!("--election-timeout must be at least five times --heartbeat-interval");
        }
        if let Some(script) = script.filter(|script| nodes < script.nodes_min()) {
            bail!(
                "--nemesis {} needs at least {} nodes",
                script.name(),
                script.nodes_min()
            );
        }
        let defects: Defects = self
            .defect
            .iter()
            .map(|name| name.parse::<Defect>())
            .collect::<Result<_, _>>()?;
        let snapshots = self.snapshots(&system)?;
        let backend = match (self.world, system) {
            (WorldName::Process, system) => Backend::Process(system),
            (WorldName::Simulation, System::Builtin(_)) => Backend::Simulation(Box::new(Simulated {
                defects,
                weather,
                kept: None,
                schedule: None,
                is_drawn: true,
            })),
            (WorldName::Simulation, System::Etcd(_) | System::File(_)) => {
                bail!("only the bundled store can be simulated; remove --system or --world");
            }
        };
        if self.lie.is_some() && backend.is_simulated() {
            bail!("--lie does not work in simulation; use --defect instead, or remove --world");
        }
        if self.fail_fast && backend.is_simulated() {
            bail!(
                "--fail-fast does not apply to one simulated run; to stop at the first failing seed, use `tribunal simulate --fail-fast`"
            );
        }
        let started = jiff::Timestamp::now();
        let time_limit = self.time_limit();
        let seconds = time_limit.as_secs_f64();
        let plan = Plan {
            runs_dir: self.runs_dir.clone(),
            name: self.name.clone(),
            seed,
            defendant: (),
            nodes,
            workload: (),
            keys,
            value_bytes,
            clients: self.concurrency().resolve(nodes),
            rate,
            time_limit,
            op_timeout: self.op_timeout,
            kinds,
            faults: script.map(|script| script.schedule(seed, nodes, election, time_limit)),
            interval: self.nemesis_interval,
            heartbeat,
            election,
            snapshots,
            liveness_bound: self.liveness_bound(),
            ok_min: self
                .min_ok
                .unwrap_or(((seconds * 10.0_f64.min(rate / 4.0) / profile.slowdown) as u64).max(1)),
            check: tribunal_checker::Options {
                time: Some(self.check_time),
                memory_bytes: self.check_memory,
                steps: self.check_steps,
                consistency,
                ..Default::default()
            },
            sensitivity: !self.no_sensitivity,
            own_disks,
            upgrade_to,
            keep_data: self.keep_data,
            fail_fast: self.fail_fast,
            lie: self.lie,
            argv: std::env::args().collect(),
            given: self.given(seed, &profile),
            config: self.config(seed, &profile),
            started: started.strftime("%Y-%m-%dT%H-%M-%SZ").to_string(),
        };
        let mut test = Test {
            plan,
            backend,
            workload,
            checks,
            client,
            faults: faults.into_iter().filter(|fault| as_kind(&**fault).is_none()).collect(),
            composition: Composition::default(),
            extensions,
            repeat_command: None,
        };
        network.record(&mut test.plan);
        test.compose(self.overlap, &self.exclude, sequence)?;
        test.add_triggers(&self.trigger)?;
        // A simulated run must use exactly the numbers in its record, to the last digit.
        if let Some(mut plan) = test.to_plan()
            && let Some(record) = record::of(&plan, &test.schedule())
        {
            record::apply(&record, &mut plan)?;
            (test.backend, test.plan) = (plan.defendant.clone().into(), plan.with((), ()));
        }
        if let Backend::Simulation(simulated) = &mut test.backend {
            simulated.is_drawn = true;
        }
        Ok(test)
    }

    /// Returns the kind of client, if it can run the workload.
    fn client(
        &self,
        system: &System,
        workload: &dyn Workload,
        registry: &Registry,
        selection: &Selection,
    ) -> anyhow::Result<Arc<dyn ClientFactory>> {
        let (backend, name) = (Backend::Process(system.clone()), workload.name());
        let client = selection
            .client
            .as_deref()
            .unwrap_or(SystemClient::name_for(backend.protocol()));
        let client = registry.clients().get(client)?;
        match system.file() {
            _ if selection.client.is_some() => {
                ensure!(
                    self.world == WorldName::Process,
                    "the client {} needs real processes",
                    client.name()
                );
                // Replicas of etcd and of the bundled store are compared through the client.
                ensure!(
                    system.file().is_some() || client.protocol() == Protocol::Etcd,
                    "the client {} does not use etcd's API, so it needs a system file",
                    client.name()
                );
            }
            // A system file lists the functions of built-in workloads only.
            Some(file) if name.parse::<tribunal_workload::Workload>().is_ok() => {
                file.require_functions()?;
                ensure!(
                    backend.functions(name).is_some(),
                    "the client in {} does not support the workload {name}; it supports: {}",
                    file.path.display(),
                    file.functions().keys().join(", ")
                );
            }
            _ => {}
        }
        match client.protocol() {
            protocol if workload.supports(protocol) => Ok(client),
            Protocol::Etcd => bail!(
                "the workload {name} needs your own client; create a system file with `tribunal init` and pass it to --system"
            ),
            _ => bail!("the workload {name} needs a client for etcd's API"),
        }
    }

    /// Returns the given settings, with the defaults of the world for all others.
    fn shape(&self, seed: u64) -> Shape {
        let default = match self.world {
            WorldName::Process => Shape {
                nodes: 3,
                keys: 10,
                value_bytes: 0,
                rate: 200.0,
                heartbeat: Duration::from_millis(100),
                election: Duration::from_millis(500),
            },
            WorldName::Simulation => swarm::shape(seed),
        };
        Shape {
            nodes: self.nodes.unwrap_or(default.nodes),
            keys: self.keys.unwrap_or(default.keys),
            value_bytes: self.value_bytes.unwrap_or(default.value_bytes),
            rate: self.rate.unwrap_or(default.rate),
            heartbeat: self.heartbeat_interval.unwrap_or(default.heartbeat),
            election: self.election_timeout.unwrap_or(default.election),
        }
    }

    fn liveness_bound(&self) -> Duration {
        self.liveness_bound.unwrap_or(Duration::from_secs(15))
    }

    /// Returns the kind of disk, for nodes of the bundled store.
    fn disk(&self) -> &str {
        self.disk.as_deref().unwrap_or(DiskMode::Volatile.name())
    }

    /// Returns true if the nodes need disks of their own, to lose what other stores do not sync, or to fail. If the
    /// system does not support them, `all` means all other faults.
    fn own_disks(&self, system: &System, nemesis: &str, kinds: &mut BTreeSet<FaultKind>) -> anyhow::Result<bool> {
        let is_fault = |kind: &FaultKind| kind.group() == "disk" && *kind != FaultKind::BitRot;
        let forgets = !matches!(system, System::Builtin(_)) && self.disk.as_deref() == Some(DiskMode::Volatile.name());
        // The file only states a preference, so that it also works on machines without such disks.
        let is_preferred = self.disk.is_none() && system.file().is_some_and(SystemFile::has_volatile_disk);
        let is_needed = forgets || kinds.iter().any(is_fault);
        if self.world != WorldName::Process || !(is_needed || is_preferred) {
            return Ok(false);
        }
        if system.is_running() {
            bail!(
                "--disk volatile needs nodes that Tribunal starts, but {} is already running",
                system.name()
            );
        }
        let tried = match tribunal_world_process::ssh::Survey::of(system)? {
            Some(survey) => survey.disk_error().map_or(Ok(()), Err),
            None => try_own_disks(&helper::path()),
        };
        match tried {
            Ok(()) => Ok(true),
            Err(_) if !is_needed || !forgets && nemesis == "all" => {
                kinds.retain(|kind| !is_fault(kind));
                Ok(false)
            }
            Err(reason) => bail!("this machine does not support volatile disks or disk faults: {reason}"),
        }
    }

    /// Returns the version that nodes run for a while, if one is requested.
    fn upgrade(
        &self,
        system: &System,
        nemesis: &str,
        kinds: &mut BTreeSet<FaultKind>,
    ) -> anyhow::Result<Option<System>> {
        let Some(other) = &self.upgrade_to else {
            if kinds.remove(&FaultKind::Upgrade) && nemesis != "all" && nemesis.contains("upgrade") {
                bail!("the fault `upgrade` needs a second version; pass it to --upgrade-to");
            }
            return Ok(None);
        };
        if self.world != WorldName::Process {
            bail!("--upgrade-to does not work in simulation; remove it or --world");
        }
        kinds.insert(FaultKind::Upgrade);
        Ok(Some(system.other_version(other)?))
    }

    /// Returns true if a file describes the system.
    fn is_described(&self) -> bool {
        System::is_described(self.system())
    }

    fn workload(&self) -> &str {
        let planted = self.defect.iter().filter_map(|name| name.parse::<Defect>().ok());
        let shown = planted.filter_map(Defect::workload).next();
        self.workload.as_deref().or(shown).unwrap_or("register")
    }

    /// Returns the requested faults. Membership only changes on request,
    /// since it takes additional nodes, and time from other faults.
    fn nemesis(&self, profile: &Profile) -> &str {
        self.nemesis.as_deref().unwrap_or(match self.world {
            WorldName::Process if let Some(faults) = profile.default_faults => faults,
            WorldName::Process if self.is_described() => "all",
            WorldName::Process => "kill,pause,isolate,isolate-inbound,isolate-outbound",
            WorldName::Simulation => "all",
        })
    }

    fn snapshots(&self, system: &System) -> anyhow::Result<Snapshots> {
        let snapshots = Snapshots {
            count: self.snapshot_count,
            catchup_entries: self.snapshot_catchup_entries,
        };
        if self.world == WorldName::Simulation && snapshots != Snapshots::default() {
            bail!("in simulation, the seed chooses the snapshot settings; remove the --snapshot-* flags");
        }
        if snapshots.catchup_entries.is_some() && !system.keeps_entries() {
            bail!(
                "--snapshot-catchup-entries needs etcd 3.6 or later, but this is etcd {}",
                system.version()
            );
        }
        Ok(snapshots)
    }

    fn concurrency(&self) -> PerNode {
        self.concurrency.unwrap_or(match self.world {
            // Each client is a process of its own.
            WorldName::Process if self.is_described() => PerNode::each(2),
            WorldName::Process => PerNode::each(4),
            WorldName::Simulation => PerNode::all(5),
        })
    }

    fn time_limit(&self) -> Duration {
        self.time_limit.unwrap_or(match self.world {
            WorldName::Process => Duration::from_secs(30),
            WorldName::Simulation => Duration::from_secs(60),
        })
    }

    /// Returns the settings that differ from the defaults, which are enough to repeat the run with this version.
    fn given(&self, seed: u64, profile: &Profile) -> BTreeMap<String, String> {
        let system = format!("--system={}", self.system());
        let words: &[&str] = match self.world {
            WorldName::Process if self.is_described() => &[&system],
            WorldName::Process => &[],
            WorldName::Simulation => &["--world=simulation"],
        };
        let usual = Self::from_words(words).config(seed, &Profile::default());
        let mut given = self.config(seed, profile);
        let is_always_said = |flag: &str| match flag {
            "seed" | "world" => true,
            "system" => self.is_described(),
            // The bundled store has a volatile disk by default, all others a real one.
            "disk" => self.system() != "builtin",
            _ => false,
        };
        given.retain(|flag, value| is_always_said(flag) || usual.get(flag) != Some(value));
        given
    }

    /// Returns every setting that decides the run, by the name of its flag.
    fn config(&self, seed: u64, profile: &Profile) -> BTreeMap<String, String> {
        let time = |duration: Duration| humantime::format_duration(duration).to_string().replace(' ', "");
        let mut config: BTreeMap<String, String> = [
            ("system", self.system().to_owned()),
            ("workload", self.workload().to_owned()),
            ("concurrency", self.concurrency().to_string()),
            ("time-limit", time(self.time_limit())),
            ("op-timeout", time(self.op_timeout)),
            ("nemesis", self.nemesis(profile).to_owned()),
            ("seed", seed.to_string()),
            ("liveness-bound", time(self.liveness_bound())),
        ]
        .into_iter()
        .map(|(flag, value)| (flag.to_owned(), value))
        .collect();
        let mut add = |flag: &str, value: String| {
            config.insert(flag.to_owned(), value);
        };
        if let Some(model) = &self.consistency {
            add("consistency", model.clone());
        }
        match self.world {
            WorldName::Process => {
                let shape = self.shape(seed);
                add("nodes", shape.nodes.to_string());
                add("keys", shape.keys.to_string());
                add("value-bytes", shape.value_bytes.to_string());
                add("rate", shape.rate.to_string());
                add("heartbeat-interval", time(shape.heartbeat));
                add("election-timeout", time(shape.election));
                if self.system() == "builtin" || self.disk.is_some() {
                    add("disk", self.disk().to_owned());
                }
                if let Some(count) = self.snapshot_count {
                    add("snapshot-count", count.to_string());
                }
                if let Some(count) = self.snapshot_catchup_entries {
                    add("snapshot-catchup-entries", count.to_string());
                }
            }
            // Settings that are not given follow from the seed.
            WorldName::Simulation => {
                add("world", "simulation".to_owned());
                let given = [
                    ("nodes", self.nodes.map(|nodes| nodes.to_string())),
                    ("keys", self.keys.map(|keys| keys.to_string())),
                    ("value-bytes", self.value_bytes.map(|bytes| bytes.to_string())),
                    ("rate", self.rate.map(|rate| rate.to_string())),
                    ("heartbeat-interval", self.heartbeat_interval.map(time)),
                    ("election-timeout", self.election_timeout.map(time)),
                ];
                for (flag, value) in given {
                    if let Some(value) = value {
                        add(flag, value);
                    }
                }
            }
        }
        if let Some(interval) = self.nemesis_interval {
            config.insert("nemesis-interval".to_owned(), time(interval));
        }
        if let Some(most) = self.overlap {
            config.insert("overlap".to_owned(), most.to_string());
        }
        if !self.trigger.is_empty() {
            config.insert("trigger".to_owned(), self.trigger.join("\n"));
        }
        if !self.exclude.is_empty() {
            config.insert("exclude".to_owned(), self.exclude.join(","));
        }
        if let Some(version) = &self.upgrade_to {
            config.insert("upgrade-to".to_owned(), version.clone());
        }
        if let Some(min_ok) = self.min_ok {
            config.insert("min-ok".to_owned(), min_ok.to_string());
        }
        if let Some(lie) = self.lie {
            config.insert("lie".to_owned(), lie.to_string());
        }
        if !self.defect.is_empty() {
            config.insert("defect".to_owned(), self.defect.join(","));
        }
        config
    }
}

/// Returns the sequence of faults that `--nemesis` names, if it names one.
fn script(nemesis: &str, possible: &BTreeSet<FaultKind>) -> anyhow::Result<Option<Script>> {
    let mut names = nemesis.split(',').map(str::trim);
    let Some(script) = names.clone().find_map(Script::named) else {
        return Ok(None);
    };
    if names.any(|name| name != script.name()) {
        bail!("the sequence {} cannot be combined with other faults", script.name());
    }
    if let Some(kind) = script.kinds().difference(possible).next() {
        bail!(
            "--nemesis {} needs the fault {kind}, which this system does not support",
            script.name()
        );
    }
    Ok(Some(script))
}

/// Returns the checks of a test. The first is the system file's model, or else the workload's own check.
fn checks(
    workload: &dyn Workload,
    registry: &Registry,
    selection: &Selection,
    extensions: &Extensions,
) -> anyhow::Result<Vec<Arc<dyn Check>>> {
    let name = workload.name();
    let mut checks = Vec::from_iter(extensions.model(name));
    let own = workload.specification().filter(|_| checks.is_empty());
    for check in own
        .into_iter()
        .chain(selection.checks.iter().map(String::as_str))
        .unique()
    {
        checks.push(registry.checks().get(check)?);
    }
    checks.extend(extensions.checks(name));
    ensure!(
        !checks.is_empty(),
        "nothing checks the workload {name}; give it a model or a check"
    );
    Ok(checks)
}

/// Splits a list of faults into the part that names built-in kinds and groups, and the other registered faults. The
/// selected faults are added to those.
fn split_faults(
    list: &str,
    registry: &Registry,
    selection: &Selection,
) -> anyhow::Result<(String, Vec<Arc<dyn Fault>>)> {
    let is_named = |name: &&str| {
        registry
            .faults()
            .get(name)
            .is_ok_and(|fault| as_kind(&*fault).is_none())
    };
    let (named, kinds): (Vec<&str>, Vec<&str>) = list.split(',').map(str::trim).partition(is_named);
    let names = named.into_iter().chain(selection.faults.iter().map(String::as_str));
    let faults = names.unique().map(|name| registry.faults().get(name)).try_collect()?;
    Ok((
        if kinds.is_empty() {
            "none".to_owned()
        } else {
            kinds.join(",")
        },
        faults,
    ))
}

/// Draws a seed from the system's randomness.
///
/// # Errors
/// Returns an error if `/dev/urandom` cannot be read.
pub fn draw_seed() -> anyhow::Result<u64> {
    let mut bytes = [0; 8];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut file| file.read_exact(&mut bytes))
        .context("cannot generate a random seed; pass --seed")?;
    // Short enough to be read aloud.
    Ok(u64::from_le_bytes(bytes) % 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::super::SETTINGS;
    use super::*;
    use crate::program::program;

    #[test]
    fn the_pauses_for_leases_overlap_no_other_fault() {
        let args = Settings::from_words(&["--workload=lease", "--nemesis=pause,kill", "--seed=1"]);
        let steps = args.plan().expect("a plan").schedule().steps;
        let kinds: BTreeSet<_> = steps.iter().map(|step| step.fault.kind()).collect();
        assert_eq!(kinds, [FaultKind::Kill, FaultKind::Pause].into());
        for pair in steps.windows(2) {
            assert!(pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms, "{pair:?}");
        }
    }

    #[test]
    fn a_run_is_repeated_from_its_recorded_settings() {
        let args = Settings::from_words(&[
            "--time-limit",
            "1m 5s",
            "-n5",
            "--seed",
            "9",
            "--nemesis",
            "kill,pause",
            "--concurrency",
            "3n",
        ]);
        let config = args.config(9, &Profile::default());
        assert_eq!(config["time-limit"], "1m5s");
        assert!(
            config.keys().all(|flag| SETTINGS.contains(&flag.as_str())),
            "{config:?}"
        );
        let words: Vec<String> = config.iter().map(|(flag, value)| format!("--{flag}={value}")).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        assert_eq!(Settings::from_words(&words).config(9, &Profile::default()), config);
    }

    #[test]
    fn the_command_that_repeats_a_run_says_only_what_it_must() {
        let command = |words: &[&str]| Settings::from_words(words).plan().expect("a plan").command();
        let program = program();
        assert_eq!(command(&["--seed=9", "--keys=10"]), format!("{program} run --seed 9"));
        assert_eq!(
            command(&["--world=simulation", "--seed=9", "--time-limit=5s", "--nodes=3"]),
            format!("{program} run --nodes 3 --seed 9 --time-limit 5s --world simulation")
        );
    }
}
