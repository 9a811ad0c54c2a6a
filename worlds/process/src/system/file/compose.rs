//! The keys `compose`, `services`, `port`, `engine` and `mounts`: nodes that are the services of a Compose file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::NodeCommand;
use super::Spanned;
use super::error::{Mistake, unknown};
use crate::NetworkMode;
use crate::compose::{EngineKind, MountMode};
use crate::system::template::Template;

/// Maximum number of nodes.
const NODES_MAX: usize = 9;

/// Maximum size of a Compose file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Nodes that are the services of a Compose file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Compose {
    /// The absolute path of the Compose file.
    pub file: PathBuf,
    /// The services that are n1, n2, ….
    pub services: Vec<String>,
    /// The port at which they serve clients.
    pub port: u16,
    /// The engine, if the system file chooses one.
    pub engine: Option<EngineKind>,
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
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    match read {
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        Ok(length) if length as u64 > FILE_BYTES_MAX => Err(format!("{} is larger than 1 MiB", path.display())),
        Ok(_) => parse(&text).map_err(|error| format!("{}: {error}", path.display())),
    }
}

fn parse(text: &str) -> Result<Vec<Service>, String> {
    let document = serde_saphyr::from_str::<Value>(text);
    let document = document.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())?;
    let services = document["services"].as_object().into_iter().flatten();
    let services = services.filter(|(_, service)| service["profiles"].is_null());
    let services = services.map(|(name, service)| Service {
        name: name.clone(),
        image: service["image"].as_str().map(str::to_owned),
        port: [&service["expose"][0], &service["ports"][0]]
            .into_iter()
            .find_map(container_port),
    });
    Some(services.collect::<Vec<_>>())
        .filter(|services| !services.is_empty())
        .ok_or_else(|| "expected a Compose file with at least one entry under `services`".to_owned())
}

/// Reads `6379`, `"7001:6379/tcp"` or `{target: 6379}`.
fn container_port(entry: &Value) -> Option<u16> {
    let entry = entry.get("target").unwrap_or(entry);
    let text = entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
    text.rsplit(':').next()?.split(['/', '-']).next()?.parse().ok()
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
    let all = services(&path).map_err(|message| (file.span(), message))?;
    let span = chosen.as_ref().map_or(file.span(), Spanned::span);
    let mut nodes: Vec<&Service> = all.iter().collect();
    if let Some(chosen) = chosen {
        let mut seen = BTreeSet::new();
        let find = |name: Spanned<String>| match all.iter().find(|service| service.name == *name.get_ref()) {
            Some(service) if seen.insert(&service.name) => Ok(service),
            Some(_) => Err((name.span(), "this service is listed twice; remove one".to_owned())),
            None => {
                let known = all.iter().map(|service| service.name.as_str());
                Err((name.span(), unknown("service", name.get_ref(), known)))
            }
        };
        nodes = chosen.into_inner().into_iter().map(find).collect::<Result<_, _>>()?;
    }
    if !(1..=NODES_MAX).contains(&nodes.len()) {
        return Err((
            span,
            format!("expected 1 to {NODES_MAX} nodes; list them in `services`"),
        ));
    }
    let span = port.as_ref().map_or(file.span(), Spanned::span);
    let port = port.map(Spanned::into_inner).or(nodes[0].port);
    let missing = "expected the port at which the nodes serve clients; add a line such as `port = 6379`";
    let compose = Compose {
        file: path,
        services: nodes.iter().map(|service| service.name.clone()).collect(),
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

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const FILE: &str = r#"
x-node: &node {image: db, expose: [7000]}
services:
  z: *node
  b: {<<: *node, command: run}
  c: {ports: ["127.0.0.1:7001:6379/tcp"]}
  d: {ports: [{target: 80, published: 8080}]}
  e:
  debug: {profiles: [tools]}
"#;

    #[test]
    fn services_keep_their_order_and_have_the_port_inside_the_container() {
        let services = parse(FILE).expect("a Compose file");
        let ports: Vec<_> = services
            .iter()
            .map(|it| (it.name.as_str(), it.port.unwrap_or(0)))
            .collect();
        assert_eq!(ports, [("z", 7000), ("b", 7000), ("c", 6379), ("d", 80), ("e", 0)]);
        assert!(parse("version: 3").is_err_and(|error| error.contains("`services`")));
    }

    #[test]
    fn a_damaged_file_causes_no_panic() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        for _ in 0..300 {
            let mut bytes = FILE.as_bytes().to_vec();
            bytes[rng.random_range(0..FILE.len())] = b"{}[]:*&-\" \n0"[rng.random_range(0..12)];
            let _ = parse(&String::from_utf8_lossy(&bytes));
        }
    }
}
