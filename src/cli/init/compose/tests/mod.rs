//! Small projects with the shapes that public Compose files have.

use rand::{RngExt as _, SeedableRng as _};
use tribunal_runner::doctor::validate_system;

use super::*;

mod shipped;

/// Returns `ROLE SERVICE:PORT…` for each role, and the system file, which must be valid.
fn init(services: &str, files: &[(&str, &str)], choices: &UserChoices<'_>) -> Result<(String, String), String> {
    let (roles, text, notes) = init_project(&format!("services:{services}"), files, choices, None)?;
    Ok((roles, text + &notes))
}

/// Like [`init`], but takes a whole Compose file and the value of `--from`, and returns the notes separately.
fn init_project(
    project: &str,
    files: &[(&str, &str)],
    choices: &UserChoices<'_>,
    from: Option<Shipped>,
) -> Result<(String, String, String), String> {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in files.iter().chain(&[("compose.yaml", project)]) {
        fs::write(directory.path().join(name), text).expect("written");
    }
    let project: serde_json::Value = serde_saphyr::from_str(project).map_err(|error| error.to_string())?;
    let all = project["services"].as_object().into_iter().flatten();
    let all = all
        .map(|(name, settings)| Service::read(name, settings, directory.path()))
        .collect_vec();
    let exposed = |image: &str| Vec::from_iter((image == "exposing").then_some(8000));
    let roles = roles::choose_roles(&all, choices, &exposed).map_err(|error| error.to_string())?;
    let client = ClientConfig::choose(&roles[0].group, &all, from).expect("a client");
    let path = directory.path().join("store.toml");
    let text = generate_system_file("compose.yaml", &roles, &client);
    fs::write(&path, &text).expect("written");
    let options = if text.contains("{option.password}") {
        ":password=p@s/s"
    } else {
        ""
    };
    validate_system(&directory.path().join(format!("store.toml{options}")))
        .map_err(|error| format!("{error}\n{text}"))?;
    let mut roles = roles.iter().map(|NodeRole { group, ports }| {
        let mut nodes = group
            .services
            .iter()
            .zip(ports)
            .map(|(it, (port, _))| format!("{}:{port}", it.name));
        format!(
            "{} {}",
            group.product.map_or("?", |product| product.name),
            nodes.join(" ")
        )
    });
    Ok((roles.join("; "), text, client.notes.join("\n")))
}

const SENTINELS: &str = r#"
  ui: {image: redis-commander, ports: ["8081:8081"]}
  primary: {image: "redis:7", command: "redis-server --requirepass 's3' --port 6380"}
  replica: {image: "redis:7", command: [--replicaof, primary, "6380"]}
  watcher: {build: ., deploy: {replicas: 3}}"#;

const SENTINEL_FILES: [(&str, &str); 2] = [
    ("Dockerfile", "FROM redis:7\nCOPY s.conf /etc/\n"),
    ("s.conf", "# port 1\nport 5000\nsentinel monitor m primary 6380 2"),
];

#[test]
fn infers_nodes_roles_and_ports_from_compose_project() {
    let files = [
        ("nats.conf", "cluster {\n  port: 6222\n}\nlisten: 0.0.0.0:4333\n"),
        SENTINEL_FILES[0],
        SENTINEL_FILES[1],
    ];
    for (services, expected, in_file) in [
        (
            SENTINELS,
            "redis primary:6380 replica:6379; sentinel watcher:5000",
            "set the variable TRIBUNAL_OPTION_PASSWORD to the value of `requirepass`",
        ),
        (
            "
  a: {image: quay.io/coreos/etcd:v3.5, ports: [2380], command: 'etcd --listen-client-urls=http://0.0.0.0:4001'}
  b: {image: bitnami/etcd, environment: [ETCD_NAME=b]}
  shell: {image: bitnami/etcd, command: sleep infinity}",
            "etcd a:4001 b:2379",
            "api = \"etcd\"",
        ),
        (
            "
  a: {image: nats, ports: ['8222:8222'], volumes: ['./nats.conf:/n.conf']}
  b: {image: nats, command: -c /etc/n/nats.conf, volumes: ['.:/etc/n']}",
            "nats a:4333 b:4333",
            "needs JetStream",
        ),
        (
            "
  z: {image: cp-zookeeper, environment: {ZOOKEEPER_CLIENT_PORT: 22181}}
  k1: {image: cp-kafka, environment: {KAFKA_ADVERTISED_LISTENERS: 'IN://k1:19092,OUT://localhost:9092'}}
  k2: {image: cp-kafka}",
            "kafka k1:19092 k2:9092; zookeeper z:22181",
            "clients = false",
        ),
        (
            "
  a: {image: alpine, command: sh -c 'sleep 1; /opt/etcd --name a', scale: 3}
  app: {image: alpine, command: app --store etcd --verbose}",
            "etcd a:2379",
            "api = \"etcd\"",
        ),
        (
            "
  a: {image: etcd, command: etcd --name gateway --proxy=off, scale: 3}
  b: {image: etcd, command: etcd grpc-proxy start}
  c: {image: etcd, command: sh -c 'exec /bin/etcd gateway start'}
  d: {image: etcd, command: --proxy=on}",
            "etcd a:2379",
            "api = \"etcd\"",
        ),
        (
            "
  db1: {image: exposing}
  db2: {image: exposing}
  db-init: {image: exposing, command: join}",
            "? db1:8000 db2:8000",
            "adapt client.py",
        ),
        (
            "
  s3: {image: minio/minio, command: 'server --console-address :9001 /data', scale: 4,
       environment: {MINIO_ACCESS_KEY: key, MINIO_SECRET_KEY: a/b}}",
            "minio s3:9000",
            "s3://key:{option.password}@",
        ),
    ] {
        let (nodes, text) = init(services, &files, &UserChoices::default()).expect(expected);
        assert_eq!(nodes, expected);
        assert!(text.contains(in_file) && !text.contains("options.sync"), "{text}");
    }
}

#[test]
fn clients_connect_only_to_data_nodes() {
    let files = [
        ("Dockerfile", "FROM redis:7\nCOPY form.sh /\nENTRYPOINT [\"/form.sh\"]"),
        ("form.sh", "redis-cli --cluster create r:6379"),
    ];
    for (services, expected) in [
        (
            " {m1: &m {image: minio, command: server /data}, m2: *m}",
            "minio m1:9000 m2:9000",
        ),
        (" {r: {image: redis, scale: 3}, former: {build: .}}", "redis r:6379"),
        (
            " {r: {image: redis}, s: {image: redis-sentinel, scale: 3}}",
            "redis r:6379; sentinel s:26379",
        ),
    ] {
        assert_eq!(
            init(services, &files, &UserChoices::default()).expect(services).0,
            expected
        );
    }
}

#[test]
fn ambiguous_nodes_or_port_are_reported() {
    let own_ports = " {n1: {image: x, expose: [7001, 8001]}, n2: {image: x, expose: [7002, 8002]}}";
    for (services, question) in [
        (
            " {control: &h {image: x, expose: [22]}, n1: *h, n2: *h}",
            "at which port \"n1\"",
        ),
        (
            " {gateway: &h {image: x, expose: [80]}, n1: *h, n2: *h}",
            "with --services",
        ),
        (own_ports, "the ports 7001, 8001"),
    ] {
        let error = init(services, &[], &UserChoices::default()).expect_err(services);
        assert!(error.contains(question), "{error}");
    }

    let choices = UserChoices {
        services: &[],
        port: Some(8001),
    };
    assert_eq!(init(own_ports, &[], &choices).expect("a port").0, "? n1:8001 n2:8002");

    let error = init(" {n: {image: x, ports: ['8001:80']}}", &[], &choices).expect_err("a port of the host");
    assert!(error.contains("which is 80"), "{error}");
}

#[test]
fn system_name_mentions_sentinel_only_if_present() {
    let (without, _) = SENTINELS.split_once("\n  watcher").expect("a sentinel");
    for (services, name) in [(SENTINELS, "Redis with Sentinel"), (without, "Redis")] {
        let (_, text) = init(services, &SENTINEL_FILES, &UserChoices::default()).expect("a system file");
        assert!(text.contains(&format!("name = {name:?}\n")), "{text}");
    }
}

#[test]
fn adds_cluster_setup_only_if_project_has_none() {
    let redis = "\n  r: {image: redis, command: --cluster-enabled yes, deploy: {replicas: 6}}";
    let mongo = "\n  m: {image: mongo, command: mongod --replSet rs --port 30001, deploy: {replicas: 3}}";
    for (nodes, helper, step) in [
        (
            redis,
            "\n  join: {image: redis, command: [sh, /join.sh], volumes: ['./join.sh:/join.sh']}",
            "--cluster create",
        ),
        (
            mongo,
            "\n  join: {image: mongo, command: mongosh --eval rs.initiate()}",
            "setup = ",
        ),
    ] {
        let files = [("join.sh", "redis-cli --cluster \\\n create $NODES")];
        let (alone, text) = init(nodes, &files, &UserChoices::default()).expect("valid");
        assert!(text.contains(step), "{text}");
        let (with_helper, text) = init(&format!("{nodes}{helper}"), &files, &UserChoices::default()).expect("valid");
        assert!(
            !text.contains(step) && text.contains("join forms the cluster"),
            "{text}"
        );
        assert_eq!(alone, with_helper);
    }
}

#[test]
fn the_client_gets_the_credentials_of_the_nodes() {
    for (settings, expected) in [
        ("image: nats, command: -js --user app --pass p@ss", "password = \"...\""),
        ("image: nats, command: -js --auth token", "has no credentials"),
        (
            "image: mongo, environment: [MONGO_INITDB_ROOT_PASSWORD=p@ss]",
            "mongodb://root:{option.password}@{client}",
        ),
        (
            "image: postgres, environment: {POSTGRES_USER: app, POSTGRES_PASSWORD: '{x}'}",
            "the percent-encoded value of `POSTGRES_PASSWORD`",
        ),
        ("image: redis, command: '--requirepass a{b}'", "has no credentials"),
        (r"image: nats, command: -js --user a --pass b\c", "has no credentials"),
        (
            "image: mariadb, environment: [MYSQL_ROOT_PASSWORD_FILE=/run/secrets/db]",
            "has no credentials",
        ),
        (
            "image: postgres, environment: [POSTGRES_PASSWORD=$$SECRET]",
            "has no credentials",
        ),
        ("image: postgres", "route = \"leader\""),
        (
            "image: mariadb, environment: [MYSQL_ROOT_PASSWORD=x]",
            "mysql://root:{option.password}@{client}",
        ),
        ("image: redis, command: --requirepass x --tls-port 1", "has no TLS"),
    ] {
        let (_, text) = init(
            &format!("\n  db: {{scale: 3, {settings}}}"),
            &[],
            &UserChoices::default(),
        )
        .expect(settings);
        assert!(text.contains(expected) && !text.contains("p@ss"), "{text}");
    }
}

#[test]
fn ambiguous_project_requires_services_or_port_flag() {
    for (services, flag, chosen, port, expected) in [
        (
            "\n  a: {image: x, expose: [1]}\n  b: {image: y}",
            "--services, from: a, b",
            "a,b",
            None,
            "? a:1 b:1",
        ),
        (
            "\n  a: {image: x}\n  b: {image: x}",
            "name it with --port",
            "",
            Some(5),
            "? a:5 b:5",
        ),
        (
            "\n  e: {image: etcd, scale: 3}\n  s: {image: x, command: --meta e:2379 --port 7, scale: 2}",
            "--services e or --services s",
            "s",
            None,
            "? s:7; etcd e:2379",
        ),
        (
            "\n  a: {image: etcd, scale: 9}\n  b: {image: etcd}",
            "more than 9 nodes",
            "a",
            None,
            "etcd a:2379",
        ),
    ] {
        let error = init(services, &[], &UserChoices::default()).expect_err(flag);
        assert!(error.contains(flag), "{error}");
        let chosen = chosen.split_terminator(',').map(str::to_owned).collect_vec();
        let (nodes, _) = init(
            services,
            &[],
            &UserChoices {
                services: &chosen,
                port,
            },
        )
        .expect(expected);
        assert_eq!(nodes, expected);
    }
}

#[test]
fn a_damaged_project_causes_no_panic() {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    for _ in 0..100 {
        let mut bytes = SENTINELS.as_bytes().to_vec();
        bytes[rng.random_range(0..SENTINELS.len())] = b"{}[]:/=-' \n0"[rng.random_range(0..12)];
        // Either result is fine.
        let _ = init(
            &String::from_utf8_lossy(&bytes),
            &SENTINEL_FILES,
            &UserChoices::default(),
        );
    }
}
