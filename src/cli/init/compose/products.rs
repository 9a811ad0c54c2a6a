//! The servers that `init` recognizes in a Compose file.

use super::service::Service;

/// A well-known server.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownServer {
    /// Its name, which is also that of its role.
    pub(super) name: &'static str,
    /// The names of its images.
    images: &'static [&'static str],
    /// The programs that start it.
    programs: &'static [&'static str],
    pub(super) default_port: u16,
    /// The flags, variables and configuration keys that set its client port.
    pub(super) port_settings: &'static [&'static str],
    /// True if other systems use it for coordination, so that it is the system under test only if it is alone.
    pub(super) is_coordinator: bool,
}

const fn known_server(
    name: &'static str,
    images: &'static [&'static str],
    programs: &'static [&'static str],
    default_port: u16,
    port_settings: &'static [&'static str],
) -> KnownServer {
    KnownServer {
        name,
        images,
        programs,
        default_port,
        port_settings,
        is_coordinator: false,
    }
}

const fn mark_as_coordinator(product: KnownServer) -> KnownServer {
    KnownServer {
        is_coordinator: true,
        ..product
    }
}

const SENTINEL: KnownServer = mark_as_coordinator(known_server(
    "sentinel",
    &["redis-sentinel", "valkey-sentinel"],
    &["redis-sentinel", "valkey-sentinel", "redis-server", "valkey-server"],
    26379,
    &["port", "REDIS_SENTINEL_PORT_NUMBER"],
));

const REDIS: KnownServer = known_server(
    "redis",
    &[
        "redis",
        "redis-cluster",
        "redis-stack",
        "redis-stack-server",
        "valkey",
        "valkey-cluster",
    ],
    &["redis-server", "valkey-server"],
    6379,
    &["port", "REDIS_PORT_NUMBER", "VALKEY_PORT_NUMBER", "REDIS_PORT"],
);

const PRODUCTS: [KnownServer; 11] = [
    REDIS,
    SENTINEL,
    mark_as_coordinator(known_server(
        "etcd",
        &["etcd"],
        &["etcd"],
        2379,
        &["listen-client-urls", "ETCD_LISTEN_CLIENT_URLS"],
    )),
    mark_as_coordinator(known_server(
        "zookeeper",
        &["zookeeper", "cp-zookeeper"],
        &["zkServer.sh", "zookeeper-server-start.sh"],
        2181,
        &["clientPort", "ZOOKEEPER_CLIENT_PORT", "ZOO_PORT_NUMBER", "ZOO_PORT"],
    )),
    known_server(
        "nats",
        &["nats", "nats-server"],
        &["nats-server"],
        4222,
        &["port", "p", "listen", "NATS_CLIENT_PORT_NUMBER"],
    ),
    known_server(
        "mongodb",
        &["mongo", "mongodb", "mongodb-community-server", "percona-server-mongodb"],
        &["mongod"],
        27017,
        &["port", "MONGODB_PORT_NUMBER"],
    ),
    known_server(
        "patroni",
        &["patroni", "spilo"],
        &["patroni"],
        5432,
        &["PATRONI_POSTGRESQL_LISTEN"],
    ),
    known_server(
        "postgres",
        &["postgres", "postgresql", "postgresql-repmgr"],
        &["postgres"],
        5432,
        &["port", "PGPORT", "POSTGRESQL_PORT_NUMBER"],
    ),
    known_server(
        "mariadb",
        &["mariadb", "mariadb-galera", "mysql"],
        &["mariadbd", "mysqld"],
        3306,
        &["port"],
    ),
    known_server("minio", &["minio"], &["minio"], 9000, &["address"]),
    known_server(
        "kafka",
        &["kafka", "cp-kafka", "cp-server"],
        &["kafka-server-start.sh"],
        9092,
        &[
            "KAFKA_ADVERTISED_LISTENERS",
            "KAFKA_CFG_ADVERTISED_LISTENERS",
            "advertised.listeners",
        ],
    ),
];

/// The settings with which other servers name their client port beyond doubt.
pub(super) const CLIENT_PORT_SETTINGS: [&str; 3] = ["client-port", "client-addr", "listen-client-urls"];

/// Settings for a port that may just as well be for peers or for administration.
pub(super) const PORT_SETTINGS: [&str; 8] = [
    "port",
    "listen",
    "listen-addr",
    "http-port",
    "http-addr",
    "api-port",
    "api-addr",
    "grpc-port",
];

/// The clients that come in the images of the servers.
const TOOLS: [&str; 8] = [
    "redis-cli",
    "valkey-cli",
    "etcdctl",
    "mongo",
    "mongosh",
    "psql",
    "zkCli.sh",
    "kafka-topics",
];

/// The arguments with which a server's program only forwards to the cluster, each after the name of that server.
const PROXY_ARGUMENTS: [(&str, &[&str]); 5] = [
    ("etcd", &["grpc-proxy", "start"]),
    ("etcd", &["gateway", "start"]),
    ("etcd", &["--proxy", "on"]),
    ("etcd", &["--proxy", "readonly"]),
    ("minio", &["gateway"]),
];

/// Words in the name of a service that prepares or uses the cluster.
const HELPER_WORDS: [&str; 14] = [
    "init",
    "initializer",
    "setup",
    "creator",
    "create",
    "configure",
    "client",
    "cli",
    "test",
    "tests",
    "control",
    "bench",
    "benchmark",
    "loadgen",
];

impl KnownServer {
    /// Returns the product whose program, image or configuration a service has.
    pub(super) fn detect(service: &Service) -> Option<&'static Self> {
        let program = service.program().unwrap_or_default();
        let by_program = PRODUCTS.iter().find(|product| product.programs.contains(&program));
        let by_image = |name: &String| PRODUCTS.iter().find(|product| product.images.contains(&name.as_str()));
        let product = by_program
            .or_else(|| service.image_names.iter().find_map(by_image))
            .or_else(|| {
                PRODUCTS
                    .iter()
                    .find(|product| service.runs_any_program(product.programs))
            })
            .or_else(|| {
                service
                    .setting_values("log.dirs")
                    .next()
                    .and(by_image(&"kafka".to_owned()))
            })?;
        let is_sentinel = service.mentions_any(&["--sentinel"])
            || service
                .command
                .iter()
                .any(|word| word.contains("redis-sentinel ") || word.contains("valkey-sentinel "))
            || service.setting_values("sentinel").any(|value| value == "monitor");
        Some(if *product == REDIS && is_sentinel {
            &SENTINEL
        } else {
            product
        })
    }
}

fn is_proxy(service: &Service, product: &KnownServer) -> bool {
    // The command may be one argument of a shell.
    let words = service
        .command
        .iter()
        .flat_map(|word| word.split(|c: char| c.is_whitespace() || "=\\'\";".contains(c)));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let mut modes = PROXY_ARGUMENTS.iter().filter(|(name, _)| *name == product.name);
    modes.any(|(_, arguments)| words.windows(arguments.len()).any(|window| window == *arguments))
}

/// Returns true if a service only prepares or uses the cluster, although it may have the image of the nodes.
pub(super) fn is_helper_service(service: &Service, product: Option<&KnownServer>) -> bool {
    let has_helper_name = service
        .name
        .split(['-', '_', '.'])
        .any(|word| HELPER_WORDS.contains(&word));
    let is_script = |program: &str| program.ends_with("sh");
    let starts = |product: &KnownServer| {
        let mut programs = service.command.iter().filter_map(|word| word.rsplit('/').next());
        programs.any(|program| product.programs.contains(&program))
    };
    match (product, service.program().or(service.dockerfile_script())) {
        (Some(product), _) if is_proxy(service, product) => true,
        (Some(_), Some(program)) if TOOLS.contains(&program) => true,
        // The entry point of MinIO's image takes a subcommand.
        (Some(_), Some("server")) => false,
        (Some(product), Some(program)) if !is_script(program) => !starts(product),
        (Some(product), Some(_)) if service.mentions_any(product.programs) => false,
        (Some(_), Some(_)) if service.mentions_any(&TOOLS) => true,
        // A script that is inside the image could be anything.
        (Some(_), Some(_)) if service.ports.is_empty() && service.dependency_count > 1 => true,
        _ => has_helper_name && service.ports.is_empty(),
    }
}
