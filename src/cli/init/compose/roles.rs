//! Chooses the nodes of a Compose project, with their roles and ports.

use itertools::Itertools as _;

use super::products::{CLIENT_PORT_SETTINGS, KnownServer, PORT_SETTINGS, is_helper_service};
use super::service::{SSH_PORT, Service};

/// Maximum number of nodes in a system file.
const NODES_MAX: usize = 9;

/// The user's own choices.
#[derive(Debug, Default)]
pub(super) struct UserChoices<'a> {
    pub(super) services: &'a [String],
    pub(super) port: Option<u16>,
}

/// A choice that `init` cannot make.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("no two services run the same server, so the nodes are unclear; name them with --services, from: {0}")]
    NoCluster(String),
    #[error("the file has several clusters; choose one with {0}")]
    SeveralClusters(String),
    #[error("{0} are more than {NODES_MAX} nodes; choose some of them with --services")]
    TooManyNodes(String),
    #[error(
        "--services: the file has no active service {0:?}; choose from: {1}, or activate its profile with COMPOSE_PROFILES"
    )]
    UnknownService(String, String),
    #[error("cannot tell at which port {0:?} serves clients; name it with --port")]
    NoPort(String),
    #[error("{0:?} has the ports {1}; name the one for clients with --port")]
    SeveralPorts(String, String),
    #[error("{0} have the same image, but may have different jobs; name the nodes with --services")]
    MixedGroup(String),
    #[error("--port: {0} is a port of this machine; name the one inside the containers, which is {1}")]
    PublishedPort(u16, u16),
}

/// Services that run the same server.
#[derive(Debug)]
pub(super) struct ServiceGroup<'a> {
    pub(super) product: Option<&'static KnownServer>,
    pub(super) services: Vec<&'a Service>,
}

/// A group whose services are nodes.
#[derive(Debug)]
pub(super) struct NodeRole<'a> {
    pub(super) group: ServiceGroup<'a>,
    /// The client port of each service, and where it was found.
    pub(super) ports: Vec<(u16, String)>,
}

impl ServiceGroup<'_> {
    pub(super) fn replica_count(&self) -> usize {
        self.services.iter().map(|service| service.replicas).sum()
    }

    pub(super) fn join_service_names(&self, separator: &str) -> String {
        self.services.iter().map(|service| &service.name).join(separator)
    }

    /// Returns true if the name of the first service's image contains `word`.
    pub(super) fn has_image(&self, word: &str) -> bool {
        self.services[0].image_names.iter().any(|name| name.contains(word))
    }

    /// Returns true if the services run the same program, and either their names or all of their settings differ only by
    /// numbers and single letters.
    fn is_uniform(&self) -> bool {
        let stem = |text: &str| {
            text.split(|c: char| !c.is_alphabetic())
                .filter(|word| word.len() > 1)
                .join("-")
        };
        let services = || self.services.iter();
        let has_like_names = services().map(|service| stem(&service.name)).all_equal();
        let has_like_settings = services().all(|service| !service.command.is_empty())
            && services().map(|service| stem(&service.text)).all_equal();

        services().map(|service| service.program()).all_equal() && (has_like_names || has_like_settings)
    }

    fn is_coordinator(&self) -> bool {
        self.product.is_some_and(|product| product.is_coordinator)
    }

    /// Returns true if the settings of one of its services name one of `other`.
    fn refers_to(&self, other: &Self) -> bool {
        let names = other.services.iter().map(|service| service.name.as_str()).collect_vec();
        self.services.iter().any(|service| service.mentions_any(&names))
    }
}

/// Returns the roles. The first one serves the clients, and the others coordinate it. `exposed` returns the ports of an
/// image.
pub(super) fn choose_roles<'a>(
    all: &'a [Service],
    choices: &UserChoices<'_>,
    exposed: &dyn Fn(&str) -> Vec<u16>,
) -> Result<Vec<NodeRole<'a>>, PlanError> {
    let mut groups = group_services(all);
    let main = match choices.services {
        [] if all.len() == 1 => ServiceGroup {
            product: KnownServer::detect(&all[0]),
            services: vec![&all[0]],
        },
        [] => groups.remove(main_group(&groups, all)?),
        names => group_from_names(names, all)?,
    };
    if choices.services.is_empty() && main.product.is_none() && !main.is_uniform() {
        return Err(PlanError::MixedGroup(main.join_service_names(", ")));
    }

    let mut count = main.replica_count();
    if count > NODES_MAX {
        return Err(PlanError::TooManyNodes(main.join_service_names(", ")));
    }
    let is_separate = |group: &ServiceGroup<'_>| !group.services.iter().any(|it| choices.services.contains(&it.name));
    groups.retain(|group| group.is_coordinator() && is_separate(group) && group.product != main.product);
    let mut roles = vec![role_with_client_ports(main, choices.port, exposed)?];
    for group in groups
        .into_iter()
        .unique_by(|group| group.product.map(|product| product.name))
    {
        if count + group.replica_count() <= NODES_MAX {
            count += group.replica_count();
            roles.push(role_with_client_ports(group, None, exposed)?);
        }
    }
    Ok(roles)
}

/// Groups the servers by product, or else by image.
fn group_services(all: &[Service]) -> Vec<ServiceGroup<'_>> {
    let mut groups: Vec<(_, ServiceGroup<'_>)> = Vec::new();
    for service in all.iter().filter(|service| service.replicas > 0) {
        let product = KnownServer::detect(service);
        if is_helper_service(service, product) {
            continue;
        }
        // Each replica set of a sharded MongoDB is a cluster of its own.
        let key = match product {
            Some(product) => (product.name, service.setting_values("replSet").next()),
            None => (service.origin.as_str(), None),
        };
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, group)) => group.services.push(service),
            None => groups.push((
                key,
                ServiceGroup {
                    product,
                    services: vec![service],
                },
            )),
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
}

/// Returns the index of the cluster that the project is about.
fn main_group(groups: &[ServiceGroup<'_>], all: &[Service]) -> Result<usize, PlanError> {
    // Sentinels hold no data, so even a single server beside them is the store.
    let position = |name| {
        groups
            .iter()
            .position(|group| group.product.is_some_and(|product| product.name == name))
    };
    let watched = position("sentinel").and(position("redis"));
    let clusters = groups
        .iter()
        .enumerate()
        .filter(|(index, group)| group.replica_count() > 1 || Some(*index) == watched)
        .collect_vec();
    let with = |is_wanted: &dyn Fn(&ServiceGroup<'_>) -> bool| {
        clusters
            .iter()
            .copied()
            .filter(|(_, group)| is_wanted(group))
            .collect_vec()
    };
    let stores = with(&|group| group.product.is_some() && !group.is_coordinator());
    let unknown = with(&|group| group.product.is_none());
    // An unknown cluster that uses a coordinator may be a store, or merely an application.
    let is_used = |group: &ServiceGroup<'_>| unknown.iter().any(|(_, other)| other.refers_to(group));
    let coordinators = with(&|group| group.is_coordinator());
    let candidates = match (stores.is_empty(), coordinators.is_empty()) {
        (false, _) => stores,
        (true, false) if !coordinators.iter().any(|(_, group)| is_used(group)) => coordinators,
        (true, _) => clusters.clone(),
    };
    match candidates[..] {
        [(index, _)] => Ok(index),
        [] => Err(PlanError::NoCluster(join_service_names(all))),
        _ => {
            let mut flags = candidates
                .iter()
                .map(|(_, group)| format!("--services {}", group.join_service_names(",")));
            Err(PlanError::SeveralClusters(flags.join(" or ")))
        }
    }
}

fn group_from_names<'a>(names: &[String], all: &'a [Service]) -> Result<ServiceGroup<'a>, PlanError> {
    let services = names.iter().unique().map(|name| {
        let service = all.iter().find(|service| service.name == *name && service.replicas > 0);
        service.ok_or_else(|| PlanError::UnknownService(name.clone(), join_service_names(all)))
    });
    let services: Vec<&Service> = services.try_collect()?;
    let product = services
        .iter()
        .map(|service| KnownServer::detect(service))
        .all_equal_value();
    Ok(ServiceGroup {
        product: product.ok().flatten(),
        services,
    })
}

fn join_service_names(all: &[Service]) -> String {
    all.iter().map(|service| &service.name).join(", ")
}

fn role_with_client_ports<'a>(
    group: ServiceGroup<'a>,
    given: Option<u16>,
    exposed: &dyn Fn(&str) -> Vec<u16>,
) -> Result<NodeRole<'a>, PlanError> {
    let ports = group
        .services
        .iter()
        .map(|service| client_port(service, &group, given, exposed))
        .try_collect()?;
    Ok(NodeRole { group, ports })
}

/// Returns the port at which a node serves clients, and where it was found.
fn client_port(
    service: &Service,
    group: &ServiceGroup<'_>,
    given: Option<u16>,
    exposed: &dyn Fn(&str) -> Vec<u16>,
) -> Result<(u16, String), PlanError> {
    let keys = group
        .product
        .map_or(&CLIENT_PORT_SETTINGS[..], |product| product.port_settings);
    let configured = service
        .configured_port(keys)
        .map(|(port, key)| (port, format!("the setting `{key}`")));
    let usual = group
        .product
        .map(|product| (product.default_port, format!("the default of {}", product.name)));
    let candidates = |service: &Service| {
        let configured = PORT_SETTINGS
            .iter()
            .filter_map(|key| Some(service.configured_port(&[key])?.0));
        service.ports.iter().copied().chain(configured).unique().collect_vec()
    };
    let mut own = candidates(service);

    if let Some(port) = given {
        if let Some((_, target)) = service
            .published
            .iter()
            .find(|(published, _)| *published == port && !own.contains(&port))
        {
            return Err(PlanError::PublishedPort(port, *target));
        }

        // Where each node has ports of its own, such as 8001 and 8002, `--port` names that of the first node.
        let of_first = candidates(group.services[0]);
        let index = of_first.iter().position(|other| *other == port);
        let index = index.filter(|_| own.len() == of_first.len() && !own.contains(&port));
        return Ok((index.map_or(port, |index| own[index]), "--port".to_owned()));
    }
    if let Some(found) = configured.or(usual) {
        return Ok(found);
    }

    // Often only one of the nodes publishes its port.
    let mut source = "the only one that is published or exposed";
    if own.is_empty() {
        own = group
            .services
            .iter()
            .flat_map(|other| candidates(other))
            .unique()
            .collect();
    }
    if own.is_empty() {
        own = exposed(&service.origin);
        own.retain(|port| *port != SSH_PORT);
        source = "the image's only EXPOSE";
    }
    match own[..] {
        [] => Err(PlanError::NoPort(service.name.clone())),
        [port] => Ok((port, source.to_owned())),
        _ => Err(PlanError::SeveralPorts(service.name.clone(), own.iter().join(", "))),
    }
}
