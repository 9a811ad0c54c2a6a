//! Turns the output of `compose config` into a project that shares nothing with the user's own, and in which each node
//! keeps its address across restarts.

use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::net::Ipv4Addr;

use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use tribunal_history::NodeId;

use super::error::ComposeError;
use super::janitor::LABEL;
use crate::hosts::network::{NetworkHost, RoutedAddresses};

/// Maximum number of replicas of a service. A /24 network has no addresses for more.
const REPLICAS_MAX: u64 = 250;

/// A range of addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Subnet {
    first: u32,
    prefix: u32,
}

impl Subnet {
    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let prefix = prefix.parse().ok().filter(|prefix| (1..=30).contains(prefix))?;
        let first = address.parse::<Ipv4Addr>().ok()?.to_bits() & (u32::MAX << (32 - prefix));
        Some(Self { first, prefix })
    }

    /// Returns the smallest network, at least a /24, in which the services can have their fixed addresses on `network`.
    fn around_fixed_addresses(services: &Value, network: &str) -> Option<Self> {
        let fixed = |service: &Value| service["networks"][network]["ipv4_address"].as_str()?.parse().ok();
        let addresses = services.as_object()?.values().filter_map(fixed).map(Ipv4Addr::to_bits);
        let lowest = addresses.clone().min()?;
        let highest = addresses.max()?;

        // The first two addresses belong to the network and its gateway, and the last one is for broadcasts.
        let prefix = (lowest.saturating_sub(2) ^ highest.saturating_add(1))
            .leading_zeros()
            .min(24);
        Self::parse(&format!("{}/{prefix}", Ipv4Addr::from_bits(lowest)))
    }

    fn to_ipam(self) -> Value {
        json!({"config": [{"subnet": format!("{}/{}", Ipv4Addr::from_bits(self.first), self.prefix)}]})
    }

    /// Returns the addresses for hosts from the top down. Engines assign them from the bottom up.
    fn addresses_from_top(self) -> impl Iterator<Item = Ipv4Addr> {
        let last = self.first | (u32::MAX >> self.prefix);
        (self.first + 2..last).rev().map(Ipv4Addr::from_bits)
    }
}

/// Returns a random /24 network in `10.128.0.0/9` that no narrower route of this machine uses.
pub(super) fn find_free_subnet() -> Result<Subnet, ComposeError> {
    let table = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let route = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let field = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok().map(u32::from_be);
        Some((field(1)?, field(7)?))
    };
    let routes: Vec<(u32, u32)> = table.lines().filter_map(route).collect();
    let is_free = |first: &u32| {
        let overlaps = |(to, mask): &(u32, u32)| mask.count_ones() > 8 && (first ^ to) & mask & !0xff == 0;
        !routes.iter().any(overlaps)
    };
    let random = RandomState::new();
    let mut candidates = (0..100).map(|attempt| 0x0a80_0000 | (random.hash_one(attempt) as u32 & 0x007f_ff00));
    let first = candidates.find(is_free);
    let first = first.ok_or(ComposeError::NoFreeSubnet)?;
    Ok(Subnet { first, prefix: 24 })
}

/// The project to start.
#[derive(Debug)]
pub(super) struct IsolatedProject {
    pub(super) config: Value,
    /// The addresses, without the ports.
    pub(super) addresses: RoutedAddresses,
    /// Every name of every service on the network of the nodes.
    pub(super) names: Vec<(Ipv4Addr, String)>,
    /// The images of the services that do not ask for another platform.
    pub(super) native_images: BTreeSet<String>,
}

/// Returns the object under a key, which is created if it is missing or null.
fn get_or_insert_object<'a>(parent: &'a mut Map<String, Value>, key: &str) -> &'a mut Map<String, Value> {
    let value = parent.entry(key).or_insert(Value::Null);
    if !value.is_object() {
        *value = json!({});
    }
    value.as_object_mut().expect("it was just made an object")
}

fn child_keys(parent: &mut Map<String, Value>, key: &str) -> Vec<String> {
    get_or_insert_object(parent, key).keys().cloned().collect()
}

/// Rewrites `config`. `nodes` are the services that become n1, n2, …, and `spare` is used if their network has no subnet.
pub(super) fn isolate_project(
    mut config: Value,
    nodes: &[String],
    owner: &str,
    spare: Subnet,
) -> Result<IsolatedProject, ComposeError> {
    let project = config["name"].as_str().map(str::to_owned);
    let replica_names = split_replicas(&mut config, nodes);
    let network = single_node_network(&config, nodes)?;
    replace_external_networks(&mut config);
    let pools = config["networks"][&network]["ipam"]["config"].as_array();
    let given = pools
        .into_iter()
        .flatten()
        .find_map(|pool| Subnet::parse(pool["subnet"].as_str()?));
    // Finds the addresses that the file assigns, to services and to gateways.
    let text = config.to_string();
    let mut free = given.unwrap_or(spare).addresses_from_top();
    let mut allocate = || {
        let address = free.find(|address| !text.contains(&format!("\"{address}\"")));
        address.ok_or_else(|| ComposeError::SubnetTooSmall(network.clone()))
    };

    let Value::Object(mut config) = config else {
        unreachable!("it has the services of the nodes");
    };
    config.retain(|key, _| key != "name" && !key.starts_with("x-"));
    for section in ["networks", "volumes"] {
        for name in child_keys(&mut config, section) {
            let resource = get_or_insert_object(get_or_insert_object(&mut config, section), &name);
            if resource.get("external").is_some_and(|external| *external != false) {
                // A new volume would lack the contents that the services expect.
                return Err(ComposeError::ExternalVolume(name));
            }
            resource.remove("name");
            get_or_insert_object(resource, "labels").insert(LABEL.to_owned(), owner.into());
        }
    }
    let shared = get_or_insert_object(get_or_insert_object(&mut config, "networks"), &network);
    // The switch carries only IPv4.
    shared.insert("enable_ipv6".to_owned(), false.into());
    if given.is_none() {
        shared.insert("ipam".to_owned(), spare.to_ipam());
    }

    let mut rewritten = IsolatedProject {
        config: Value::Null,
        addresses: RoutedAddresses {
            sites: [(NetworkHost::Clients, allocate()?)].into(),
            ..RoutedAddresses::default()
        },
        names: Vec::new(),
        native_images: BTreeSet::new(),
    };
    for name in child_keys(&mut config, "services") {
        let service = get_or_insert_object(get_or_insert_object(&mut config, "services"), &name);
        get_or_insert_object(service, "labels").insert(LABEL.to_owned(), owner.into());
        service.remove("ports");
        // `compose config` has printed only the services whose profiles are active.
        service.remove("profiles");
        match service.get("image").and_then(Value::as_str) {
            Some(image) if !service.contains_key("platform") => drop(rewritten.native_images.insert(image.to_owned())),
            Some(_) => {}
            // The default name contains the project's, and would leave one more image after each run.
            // The digest keeps concurrent runs of different projects apart.
            None => {
                let digest = hex::encode(&Sha256::digest(json!(service.get("build")).to_string())[..4]);
                service.insert(
                    "image".to_owned(),
                    format!("tribunal-{}-{digest}", name.to_lowercase()).into(),
                );
            }
        }
        let replicas = replica_count(&service.clone().into());
        // Scripts address a container by the name that it has in the user's own project.
        let number = if replica_names.contains(&name) { "" } else { "-1" };
        let usual_name = project
            .as_ref()
            .map(|project| format!("{project}-{name}{number}").into());
        let mut aliases = Vec::from_iter(service.remove("container_name").or(usual_name));
        let node = (1..).zip(nodes).find(|(_, node)| **node == name);
        let node = node.map(|(number, _)| NodeId(number));
        if let Some(node) = node {
            // Only Tribunal restarts a node.
            service.insert("restart".to_owned(), "no".into());
            get_or_insert_object(service, "deploy").remove("restart_policy");
            aliases.extend(service.get("hostname").cloned());
            aliases.extend((!nodes.contains(&node.to_string())).then(|| node.to_string().into()));
        }
        for joined in service
            .get("networks")
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default()
            .keys()
        {
            let endpoint = get_or_insert_object(get_or_insert_object(service, "networks"), joined);
            let own = endpoint.get("aliases").and_then(Value::as_array).cloned();
            let all = [own.unwrap_or_default(), aliases.clone()].concat();
            let all: BTreeSet<&str> = all.iter().filter_map(Value::as_str).collect();
            endpoint.insert("aliases".to_owned(), json!(all));
            // A fixed address belongs to one container.
            if *joined != network || replicas != 1 {
                continue;
            }
            let pinned = endpoint.get("ipv4_address").and_then(|it| it.as_str()?.parse().ok());
            let address = pinned.map_or_else(&mut allocate, Ok)?;
            endpoint.insert("ipv4_address".to_owned(), address.to_string().into());
            match node {
                Some(node) => rewritten.addresses.sites.insert(NetworkHost::Node(node), address),
                None => rewritten.addresses.services.insert(name.clone(), address),
            };
            let names = [name.as_str()].into_iter().chain(all);
            let names = names.filter(|name| !name.contains(char::is_whitespace));
            rewritten.names.extend(names.map(|name| (address, name.to_owned())));
        }
    }
    // Clients and commands use `{name}` as a host name.
    for node in (1..).take(nodes.len()).map(NodeId) {
        let own = rewritten.addresses.sites[&NetworkHost::Node(node)];
        let name = node.to_string();
        if rewritten
            .names
            .iter()
            .any(|(address, other)| *other == name && *address != own)
        {
            return Err(ComposeError::ReservedName(node));
        }
    }
    // While containers stop and start, Podman's DNS server can be unreachable for half a minute.
    for node in nodes {
        let service = get_or_insert_object(get_or_insert_object(&mut config, "services"), node);
        let own = match service.remove("extra_hosts") {
            Some(Value::Array(entries)) => entries,
            Some(Value::Object(entries)) => {
                let entry = |(name, address): (&String, &Value)| Some(format!("{name}:{}", address.as_str()?).into());
                entries.iter().filter_map(entry).collect()
            }
            _ => Vec::new(),
        };
        let names: BTreeSet<String> = rewritten
            .names
            .iter()
            .map(|(to, name)| format!("{name}:{to}"))
            .collect();
        let all = own.into_iter().chain(names.into_iter().map(Value::from));
        service.insert("extra_hosts".to_owned(), all.collect());
    }
    rewritten.config = config.into();
    Ok(rewritten)
}

/// Lets a new network stand in for each of the user's. The file does not have their subnets, which fixed addresses need.
fn replace_external_networks(config: &mut Value) {
    for (name, network) in config["networks"].as_object().cloned().unwrap_or_default() {
        if network.get("external").is_some_and(|external| *external != false) {
            let subnet = Subnet::around_fixed_addresses(&config["services"], &name);
            config["networks"][&name] = subnet.map_or(json!({}), |subnet| json!({"ipam": subnet.to_ipam()}));
        }
    }
}

fn replica_count(service: &Value) -> u64 {
    let count = service["deploy"]["replicas"].as_u64().or(service["scale"].as_u64());
    count.unwrap_or(1)
}

/// Replaces each service that has replicas by one service per replica, because a fixed address belongs to a
/// service. The replicas keep the service's name as a shared alias. Returns the new services.
fn split_replicas(config: &mut Value, nodes: &[String]) -> Vec<String> {
    let mut added = Vec::new();
    let Some(services) = config.get_mut("services").and_then(Value::as_object_mut) else {
        return added;
    };
    for name in services.keys().cloned().collect::<Vec<_>>() {
        let numbers = 1..=replica_count(&services[&name]).min(REPLICAS_MAX);
        let replicas: Vec<String> = numbers.map(|number| format!("{name}-{number}")).collect();
        let is_needed = replicas.len() > 1 || replicas.iter().any(|it| nodes.contains(it));
        if !is_needed || nodes.contains(&name) || replicas.iter().any(|it| services.contains_key(it)) {
            continue;
        }
        let Some(Value::Object(mut service)) = services.shift_remove(&name) else {
            continue;
        };
        service.remove("scale");
        get_or_insert_object(&mut service, "deploy").remove("replicas");
        for network in child_keys(&mut service, "networks") {
            let endpoint = get_or_insert_object(get_or_insert_object(&mut service, "networks"), &network);
            let aliases = endpoint.get("aliases").and_then(Value::as_array).cloned();
            endpoint.insert(
                "aliases".to_owned(),
                [aliases.unwrap_or_default(), vec![json!(name)]].concat().into(),
            );
        }
        services.extend(replicas.iter().map(|replica| (replica.clone(), service.clone().into())));
        // The shared alias replaces a link.
        for links in services
            .values_mut()
            .filter_map(|it| it.get_mut("links")?.as_array_mut())
        {
            links.retain(|link| *link != name);
        }
        for dependencies in services
            .values_mut()
            .filter_map(|it| it.get_mut("depends_on")?.as_object_mut())
        {
            if let Some(condition) = dependencies.remove(&name) {
                dependencies.extend(replicas.iter().map(|replica| (replica.clone(), condition.clone())));
            }
        }
        added.extend(replicas);
    }
    added
}

/// Returns the network of the nodes, if they have exactly one: traffic on another would bypass the switch.
fn single_node_network(config: &Value, nodes: &[String]) -> Result<String, ComposeError> {
    let mut networks = BTreeSet::new();
    for name in nodes {
        let service = &config["services"][name];
        if service.is_null() {
            return Err(ComposeError::UnknownService(name.clone()));
        }
        if replica_count(service) != 1 {
            return Err(ComposeError::UnlistedReplicas(name.clone()));
        }
        let own = service["networks"]
            .as_object()
            .filter(|_| service["network_mode"].is_null());
        let own = own.ok_or_else(|| ComposeError::NoOwnNetwork(name.clone()))?;
        networks.extend(own.keys());
    }
    match Vec::from_iter(networks)[..] {
        [only] => Ok(only.clone()),
        ref several => Err(ComposeError::SeveralNetworks(
            several.iter().copied().cloned().collect(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Value {
        json!({
            "name": "project",
            "networks": {"default": {"name": "shop", "ipam": {}}},
            "volumes": {"data": {"name": "precious"}},
            "services": {
                "a": {"image": "db", "container_name": "first", "restart": "always", "ports": [{"target": 1}],
                      "networks": {"default": null}},
                "b": {"build": {}, "networks": {"default": null}},
                "monitor": {"image": "other", "platform": "linux/arm64", "networks": {"default": null}},
            },
        })
    }

    fn rewritten(config: Value) -> Result<IsolatedProject, String> {
        let spare = Subnet::parse("10.200.0.0/24").expect("a subnet");
        isolate_project(config, &["b".to_owned(), "a".to_owned()], "me", spare).map_err(|error| error.to_string())
    }

    #[test]
    fn rewritten_project_shares_no_names_or_ports_with_original() {
        let IsolatedProject {
            config,
            names,
            native_images,
            ..
        } = rewritten(config()).expect("valid");
        let text = config.to_string();
        for gone in ["\"project\"", "shop", "precious", "container_name", "ports", "always"] {
            assert!(!text.contains(gone), "{gone}: {text}");
        }
        assert_eq!(text.matches(LABEL).count(), 5);
        assert_eq!(
            config["services"]["a"]["networks"]["default"]["ipv4_address"],
            "10.200.0.253"
        );
        let names: Vec<String> = names
            .iter()
            .map(|(at, name)| format!("{name}={}", at.octets()[3]))
            .collect();
        assert_eq!(
            names,
            [
                "a=253",
                "first=253",
                "n2=253",
                "b=252",
                "n1=252",
                "project-b-1=252",
                "monitor=251",
                "project-monitor-1=251"
            ]
        );
        assert_eq!(Vec::from_iter(native_images), ["db"]);
    }

    #[test]
    fn static_addresses_are_kept_and_not_reassigned() {
        let mut config = config();
        config["networks"]["default"]["ipam"] = json!({"config": [{"subnet": "172.30.0.0/16"}]});
        config["services"]["b"]["networks"]["default"] = json!({"ipv4_address": "172.30.255.254"});
        let addresses = rewritten(config).expect("valid").addresses.sites;
        let addresses: Vec<String> = addresses.values().map(ToString::to_string).collect();
        assert_eq!(addresses, ["172.30.255.254", "172.30.255.252", "172.30.255.253"]);
    }

    #[test]
    fn external_network_gets_subnet_around_fixed_addresses() {
        for (first, second, subnet) in [
            ("172.30.5.10", "172.30.5.11", "172.30.5.0/24"),
            ("172.30.5.10", "172.30.6.10", "172.30.4.0/22"),
            ("172.30.1.1", "172.30.1.2", "172.30.0.0/23"),
        ] {
            let mut config = config();
            config["networks"]["default"] = json!({"name": "shop", "external": true});
            config["services"]["a"]["networks"]["default"] = json!({"ipv4_address": first});
            config["services"]["b"]["networks"]["default"] = json!({"ipv4_address": second});

            let project = rewritten(config).expect("valid");
            assert_eq!(
                project.config["networks"]["default"]["ipam"]["config"][0]["subnet"],
                subnet
            );
            let hosts = Vec::from_iter(Subnet::parse(subnet).expect("a subnet").addresses_from_top());
            assert!(project.addresses.sites.values().all(|address| hosts.contains(address)));
        }
    }

    #[test]
    fn replicas_become_services_and_an_external_network_becomes_private() {
        let mut config = config();
        config["networks"]["default"] = json!({"name": "shop", "external": true});
        config["services"]["b"]["deploy"] = json!({"replicas": 2});
        config["services"]["a"]["depends_on"] = json!({"b": {"condition": "service_started"}});
        let spare = Subnet::parse("10.200.0.0/24").expect("a subnet");
        let rewritten = isolate_project(config, &["b-1".to_owned(), "b-2".to_owned()], "me", spare).expect("valid");
        let services = &rewritten.config["services"];
        let text = rewritten.config.to_string();
        assert!(!text.contains("external") && !text.contains("replicas"), "{text}");
        assert_eq!(
            services["b-2"]["networks"]["default"]["aliases"],
            json!(["b", "n2", "project-b-2"])
        );
        let dependencies = services["a"]["depends_on"].as_object().expect("a map");
        assert_eq!(Vec::from_iter(dependencies.keys()), ["b-1", "b-2"]);
        assert_eq!(rewritten.addresses.sites.len(), 3);
    }

    #[test]
    fn a_project_that_cannot_be_isolated_is_rejected() {
        for (parent, key, value, expected) in [
            ("/volumes/data", "external", json!(true), "volumes.data is external"),
            ("/services/a", "network_mode", json!("host"), "remove `network_mode`"),
            ("/services/a/networks", "back", json!(null), "exactly one"),
            ("/services/a", "deploy", json!({"replicas": 3}), "has replicas"),
            (
                "/services",
                "n1",
                json!({"networks": {"default": null}}),
                "the host name n1",
            ),
            ("/services", "b", json!(null), "no active service \"b\""),
            (
                "/networks/default/ipam",
                "config",
                json!([{"subnet": "10.0.0.0/30"}]),
                "too small",
            ),
        ] {
            let mut config = config();
            config.pointer_mut(parent).expect("it exists")[key] = value;
            let error = rewritten(config).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }
}
