//! The file that `init` writes for each shipped system loads, and its commands work inside the product's image.

use std::fs;
use std::path::Path;

use toml::{Table, Value};
use tribunal_world_process::system::shipped::Shipped;

use super::{UserChoices, init, init_project};

/// The password in the files of `tests/data/compose`.
const PASSWORD: &str = "example-pw";

/// The tool that each product's official image has. Other images may have only their server.
const TOOLS: [(&str, &str); 4] = [
    ("redis", "redis-cli"),
    ("postgres", "psql"),
    ("patroni", "psql"),
    ("mariadb", "mariadb-admin"),
];

/// Returns the Compose file of a system. A variant such as `redis-wait` has that of `redis`.
fn project(shipped: &Shipped) -> String {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/compose");
    let family = shipped.name.split('-').next().expect("a name");
    [shipped.name, family]
        .iter()
        .find_map(|name| fs::read_to_string(directory.join(format!("{name}.yaml"))).ok())
        .unwrap_or_else(|| panic!("add tests/data/compose/{}.yaml", shipped.name))
}

/// Returns the commands of a system file that run inside a container.
fn container_commands(table: &Table) -> Vec<&str> {
    const KEYS: [&str; 12] = [
        "ready",
        "leader",
        "holds",
        "setup",
        "integrity",
        "start",
        "stop",
        "check",
        "add",
        "remove",
        "list",
        "join",
    ];
    let mut commands = Vec::new();
    for (key, value) in table.iter().filter(|(key, _)| *key != "timeouts") {
        if let Value::Table(inner) = value {
            commands.extend(container_commands(inner));
        } else if KEYS.contains(&key.as_str()) {
            let steps = value.as_str().expect("a command in one string").split(" && ");
            commands.extend(steps.filter(|step| *step != "@client"));
        }
    }
    commands
}

fn fault_names(table: &Table) -> Vec<&String> {
    let faults = table.get("fault").and_then(Value::as_table);
    faults.into_iter().flat_map(Table::keys).collect()
}

#[test]
fn shipped_systems_load_and_use_only_programs_in_their_images() {
    for shipped in Shipped::ALL {
        let name = shipped.name;
        let project = project(shipped);
        let (_, text, notes) = init_project(&project, &[], &UserChoices::default(), Some(*shipped))
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        let written: Table = text.parse().expect("TOML");

        assert!(!text.replace("%2D", "-").contains(PASSWORD), "{name}:\n{text}");

        // Only the client port is known, and Tribunal's directories are not in the container.
        for placeholder in ["{peer", "{link", "{data}", "{folder}"] {
            assert!(!text.contains(placeholder), "{name} uses {placeholder}:\n{text}");
        }

        let tool = TOOLS.iter().find(|(product, _)| name.starts_with(product));
        for command in container_commands(&written) {
            assert_eq!(
                command.split(' ').next(),
                tool.map(|(_, tool)| *tool),
                "{name}: {command}"
            );
            assert!(command.contains("{client"), "{name} assumes a port: {command}");

            assert_eq!(
                command.contains("{option.password}"),
                project.contains(PASSWORD),
                "{name}: {command}"
            );
        }

        let original: Table = shipped.text().parse().expect("TOML");
        for fault in fault_names(&original) {
            let is_kept = fault_names(&written).contains(&fault);
            assert_ne!(is_kept, notes.contains(fault.as_str()), "{name}, {fault}: {notes}");
        }
    }
}

#[test]
fn warns_about_each_command_assumed_for_unknown_image() {
    let project = "services: {db: {image: compatible, expose: [7000], scale: 3}}";
    for shipped in Shipped::ALL {
        let (_, text, notes) = init_project(project, &[], &UserChoices::default(), Some(*shipped))
            .unwrap_or_else(|error| panic!("{}: {error}", shipped.name));

        for command in container_commands(&text.parse().expect("TOML")) {
            let program = command.split(' ').next().expect("a program");
            assert!(notes.contains(program), "{}: {command}", shipped.name);
        }
    }
}

#[test]
fn generated_commands_depend_on_image_and_settings() {
    for (settings, expected) in [
        (
            "image: valkey/valkey",
            "valkey-cli -h {host} -p {client_port} bgrewriteaof",
        ),
        ("image: mysql", "mysqladmin --no-defaults"),
        ("image: mariadb", "mariadb-admin --no-defaults"),
        (
            "image: mariadb, environment: ['MARIADB_ROOT_PASSWORD={x}']",
            "left out: flush-logs",
        ),
        (
            "image: patroni",
            "postgres://postgres@{client}/postgres -c 'CHECKPOINT'",
        ),
        ("image: postgres", "target = \"leader\""),
        ("image: nats, command: -js --http_port 8333", "--monitor={host}:8333"),
        ("image: nats, command: -js", "left out: `holds`"),
        ("image: nats, command: -js", "vary = [\"history\"]"),
        ("image: nats, volumes: ['./local.conf:/n.conf']", "left out: `holds`"),
    ] {
        let services = format!("\n  db: {{scale: 3, {settings}}}");
        let files = [("local.conf", "http: localhost:8222")];
        let (_, text) = init(&services, &files, &UserChoices::default()).expect(settings);
        assert!(text.contains(expected), "{settings}: {text}");
    }
}
