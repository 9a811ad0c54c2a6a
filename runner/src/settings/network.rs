//! Chooses the network of a run, and records the choice in the setting `network`.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use tribunal_history::FaultKind;
use tribunal_world_process::network::{PRIVATE_FAULTS, try_private_network};
use tribunal_world_process::ssh::Survey;
use tribunal_world_process::{NetworkMode, System, compose, helper};

use super::Settings;
use super::values::WorldName;
use crate::{Plan, Test};

const FLAG: &str = "network";

/// The network of a run: what the flag asks for, and what the run gets.
pub(super) struct NetworkChoice {
    given: Option<NetworkMode>,
    /// None if neither the flag nor the system file chooses one. Never [`NetworkMode::Auto`].
    resolved: Option<NetworkMode>,
    has_containers: bool,
}

impl NetworkChoice {
    pub(super) fn new(settings: &Settings, system: &System) -> anyhow::Result<Self> {
        let given = settings.network;
        if given.is_some() {
            ensure!(
                settings.world == WorldName::Process,
                "the simulation has its own network; remove --network"
            );
            ensure!(
                !system.is_running(),
                "--network applies to nodes that Tribunal starts, and {} is already running",
                system.name()
            );
        }
        let compose = system.details()?.compose;
        if let Some(compose) = &compose {
            ensure!(
                given != Some(NetworkMode::Proxy),
                "containers cannot use proxies; remove --network"
            );
            ensure!(
                settings.disk.as_deref() != Some("volatile"),
                "containers cannot have a volatile disk; remove --disk, or run the image with [node]"
            );
            let count = settings.nodes.map_or(Ok(()), |nodes| compose.require_count(nodes));
            count.map_err(anyhow::Error::msg)?;
            // The cluster checks what containers need before it starts one.
            let (resolved, has_containers) = (Some(NetworkMode::Private), true);
            return Ok(Self {
                given,
                resolved,
                has_containers,
            });
        }
        let mut requested = given.or(NetworkMode::of(system));
        if let Some((survey, mode)) = Survey::of(system)?.zip(requested) {
            requested = Some(survey.network(mode)?);
        }
        let resolved = match requested.map(|mode| mode.resolve(&helper::path())) {
            Some(Err(error)) => bail!("this machine does not allow the private network: {error}"),
            Some(Ok(mode)) => Some(mode),
            None => None,
        };
        Ok(Self {
            given,
            resolved,
            has_containers: false,
        })
    }

    /// Adjusts the possible faults to the network. Rejects a list of faults that names one which proxies do not have.
    pub(super) fn allow(
        &self,
        system: &System,
        possible: &mut BTreeSet<FaultKind>,
        faults: &str,
    ) -> anyhow::Result<()> {
        if self.resolved == Some(NetworkMode::Private) {
            possible.extend(PRIVATE_FAULTS);
        }
        super::ssh::restrict(system, self.resolved.unwrap_or_default(), possible, faults)?;
        if self.has_containers {
            possible.retain(|kind| compose::lacks(*kind).is_none());
        }
        let is_named = |kind: &FaultKind| faults.split(',').any(|name| name.trim() == kind.name());
        match PRIVATE_FAULTS
            .into_iter()
            .find(|kind| is_named(kind) && !possible.contains(kind))
        {
            Some(kind) => bail!("{kind} is not possible with proxies; use --network private"),
            None => Ok(()),
        }
    }

    /// Records the network that the run gets, so that a repetition gets the same one.
    pub(super) fn record(&self, plan: &mut Plan<(), ()>) {
        let entry = |mode: NetworkMode| (FLAG.to_owned(), mode.to_string());
        plan.config.extend(self.resolved.map(entry));
        plan.given.extend(self.given.map(entry));
    }
}

impl Test {
    /// Returns the network between the nodes.
    pub fn network(&self) -> NetworkMode {
        let recorded = self.plan.config.get(FLAG).and_then(|mode| mode.parse().ok());
        recorded.unwrap_or_default()
    }

    /// Returns a notice if the test asked for `auto` and got proxies.
    pub(crate) fn network_notice(&self) -> Option<String> {
        let given = self.plan.given.get(FLAG).and_then(|mode| mode.parse().ok());
        let requested = given.or_else(|| NetworkMode::of(self.backend.system()?))?;
        if (requested, self.network()) != (NetworkMode::Auto, NetworkMode::Proxy) {
            return None;
        }
        if let Some(survey) = Survey::of(self.backend.system()?).ok()? {
            let lack = survey.lacks(FaultKind::Isolate, NetworkMode::Proxy)?;
            return Some(format!(
                "the nodes use the network of their hosts; network faults need {lack}"
            ));
        }
        let error = try_private_network(&helper::path()).err()?;
        Some(format!("using proxies instead of the private network: {error}"))
    }
}
