//! The keys `compose`, `services`, `port`, `engine` and `mounts`: nodes that are the services of a Compose file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::NodeCommand;
use super::Spanned;
use super::declared::{ComposeFileError, DeclaredService, file_services, project_services};
use super::error::{Mistake, unknown};
use crate::NetworkMode;
use crate::compose::{EngineKind, MountMode};
use crate::system::template::Template;

/// Maximum number of nodes.
const NODES_MAX: usize = 9;

/// Nodes that are the services of a Compose file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Compose {
    /// The absolute path of the Compose file.
    pub file: PathBuf,
    /// The services that are n1, n2 and so on. The replicas of a service `db` are `db-1`, `db-2` and so on.
    pub services: Vec<String>,
    /// The port at which they serve clients.
    pub port: u16,
    /// The engine, if the system file chooses one.
    pub engine: Option<EngineKind>,
    /// The profiles that the nodes need.
    pub(crate) profiles: BTreeSet<String>,
    /// The modes of bind mounts, by their path inside the containers.
    pub(crate) mounts: BTreeMap<String, MountMode>,
    /// The position of the key `compose` in the system file.
    pub(crate) offset: usize,
}

impl Compose {
    /// Checks the number of nodes of a run.
    ///
    /// # Errors
    /// Returns an error unless it is the number of services.
    pub fn require_count(&self, nodes: u16) -> Result<(), String> {
        match self.services.len() {
            count if count == usize::from(nodes) => Ok(()),
            count => Err(format!(
                "the system file has {count} services as nodes, so a run cannot have {nodes}; omit --nodes"
            )),
        }
    }
}

/// A service of a Compose file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// Its name.
    pub name: String,
    /// Its image, as written.
    pub image: Option<String>,
    /// The first port inside the container that `expose` or `ports` names.
    pub port: Option<u16>,
}

/// Returns the services of a Compose file that need no profile, in the order of the file.
///
/// # Errors
/// Returns an error if the file cannot be read, is not YAML, or has no such service.
pub fn services(path: &Path) -> Result<Vec<Service>, String> {
    let declared = file_services(path).map_err(|error| error.to_string())?;
    let active = declared.into_iter().filter(|service| service.profile.is_none());
    let services = active.map(|DeclaredService { name, image, port, .. }| Service { name, image, port });
    Some(services.collect::<Vec<_>>())
        .filter(|services| !services.is_empty())
        .ok_or_else(|| ComposeFileError::NoServices(path.to_owned()).to_string())
}

/// Returns the nodes that a name in `services` stands for: a service, all of its replicas, or one replica.
fn nodes_named<'a>(name: &str, all: &'a [DeclaredService]) -> Option<Vec<(String, &'a DeclaredService)>> {
    let Some(service) = all.iter().find(|service| service.name == name) else {
        let (service, _) = name
            .rsplit_once('-')
            .filter(|(_, number)| number.parse::<u8>().is_ok())?;
        let service = all.iter().find(|it| it.name == service && it.replicas.is_some())?;
        return Some(vec![(name.to_owned(), service)]);
    };
    Some(match service.replicas.as_ref().and_then(serde_json::Value::as_u64) {
        None | Some(1) => vec![(name.to_owned(), service)],
        Some(count) => (1..=count)
            .take(NODES_MAX + 1)
            .map(|number| (format!("{name}-{number}"), service))
            .collect(),
    })
}

/// The keys `services`, `port`, `engine` and `mounts`.
type Keys = (
    Option<Spanned<Vec<Spanned<String>>>>,
    Option<Spanned<u16>>,
    Option<Spanned<EngineKind>>,
    BTreeMap<Spanned<String>, MountMode>,
);

/// Checks the keys. If there is a Compose file, returns a stand-in for the command of the nodes, and the settings.
pub(super) fn check(
    file: Option<Spanned<String>>,
    (chosen, port, engine, mounts): Keys,
    network: Option<&Spanned<NetworkMode>>,
    directory: &Path,
) -> Result<Option<(NodeCommand, Compose)>, Mistake> {
    let Some(file) = file else {
        let stray = chosen
            .map(|it| it.span())
            .or(port.map(|it| it.span()))
            .or(engine.map(|it| it.span()))
            .or(mounts.keys().next().map(Spanned::span));
        let message = "this key describes a Compose file; add `compose = \"compose.yaml\"`, or remove it";
        return stray.map_or(Ok(None), |span| Err((span, message.to_owned())));
    };
    if let Some(network) = network.filter(|network| *network.get_ref() == NetworkMode::Proxy) {
        return Err((
            network.span(),
            "containers cannot use proxies; remove `network`".to_owned(),
        ));
    }
    let path = directory.join(file.get_ref());
    let all = project_services(&path).and_then(|all| match all.is_empty() {
        true => Err(ComposeFileError::NoServices(path.clone())),
        false => Ok(all),
    });
    let all = all.map_err(|error| (file.span(), error.to_string()))?;
    let span = chosen.as_ref().map_or(file.span(), Spanned::span);
    let names: Vec<_> = match chosen {
        Some(chosen) => chosen
            .into_inner()
            .into_iter()
            .map(|name| (name.span(), name.into_inner()))
            .collect(),
        // Services that other files add are usually tools, unless the main file has none of its own.
        None => all
            .iter()
            .filter(|service| service.profile.is_none() && service.is_in_main_file == all[0].is_in_main_file)
            .map(|service| (file.span(), service.name.clone()))
            .collect(),
    };
    let mut nodes: Vec<(String, &DeclaredService)> = Vec::new();
    for (span, name) in names {
        let known = all.iter().map(|service| service.name.as_str());
        let named = nodes_named(&name, &all).ok_or_else(|| (span.clone(), unknown("service", &name, known)))?;
        if named.iter().any(|node| nodes.contains(node)) {
            return Err((span, "this service is listed twice; remove one".to_owned()));
        }
        nodes.extend(named);
    }
    if !(1..=NODES_MAX).contains(&nodes.len()) {
        return Err((
            span,
            format!("expected 1 to {NODES_MAX} nodes; list them in `services`"),
        ));
    }
    let span = port.as_ref().map_or(file.span(), Spanned::span);
    let port = port.map(Spanned::into_inner).or(nodes[0].1.port);
    let missing = "expected the port at which the nodes serve clients; add a line such as `port = 6379`";
    let compose = Compose {
        file: path,
        services: nodes.iter().map(|(name, _)| name.clone()).collect(),
        profiles: nodes
            .iter()
            .filter_map(|(_, service)| service.profile.clone())
            .collect(),
        // The placeholders for peers use the next two ports.
        port: port
            .filter(|port| (1..=u16::MAX - 2).contains(port))
            .ok_or((span, missing.to_owned()))?,
        engine: engine.map(Spanned::into_inner),
        mounts: mounts
            .into_iter()
            .map(|(target, mode)| (target.into_inner(), mode))
            .collect(),
        offset: file.span().start,
    };
    let node = NodeCommand {
        command: Template::new(vec!["compose".to_owned()]).map_err(|message| (file.span(), message))?,
        files: BTreeMap::new(),
        count: u16::try_from(nodes.len()).ok(),
        damage: Vec::new(),
    };
    Ok(Some((node, compose)))
}
