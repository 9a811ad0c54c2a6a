//! Adapts the faults of a shipped system to containers.
//!
//! Their commands run inside the container, which has only the product's own tools. A fault that has no such command
//! here is left out, so a new fault of a shipped system cannot break the files that `init` writes.

use toml::{Table, Value};

use super::login::Login;
use super::roles::ServiceGroup;

/// Replaces the command of each fault, or removes the fault. Returns a note about those that it removed.
pub(super) fn adapt_faults(system: &mut Table, nodes: &ServiceGroup<'_>, login: Option<&Login<'_>>) -> Option<String> {
    let faults = system.get_mut("fault")?.as_table_mut()?;
    let mut removed = Vec::new();
    faults.retain(|name, fault| match fault_command(name, nodes, login) {
        Some(command) => {
            fault["start"] = command.into();
            true
        }
        None => {
            removed.push(name.to_owned());
            false
        }
    });

    let maintenance = system
        .get_mut("search")
        .and_then(|search| search.get_mut("maintenance"));
    if let Some(names) = maintenance.and_then(Value::as_array_mut) {
        names.retain(|name| !removed.iter().any(|fault| name.as_str() == Some(fault)));
    }

    (!removed.is_empty()).then(|| {
        format!(
            "faults left out: {} (their commands would not work inside these containers)",
            removed.join(", ")
        )
    })
}

/// Returns the command that starts a fault inside a container. The product of the nodes decides, not `--from`, because
/// a compatible server has other tools.
fn fault_command(fault: &str, nodes: &ServiceGroup<'_>, login: Option<&Login<'_>>) -> Option<String> {
    let psql = |statement: &str| {
        let server = login.map_or("postgres://postgres@{client}".to_owned(), |login| login.url("postgres"));
        format!("psql -X -d {server}/postgres -c '{statement}'")
    };

    match (nodes.product?.name, fault) {
        ("redis", "rewrite-log") => Some(format!(
            "{} -h {{host}} -p {{client_port}} bgrewriteaof",
            redis_cli(nodes, login.is_some())
        )),
        ("postgres" | "patroni", "checkpoint") => Some(psql("CHECKPOINT")),
        ("postgres" | "patroni", "vacuum") => Some(psql("VACUUM FREEZE")),
        ("mariadb", "flush-logs") => {
            let program = if nodes.has_image("mariadb") {
                "mariadb-admin"
            } else {
                "mysqladmin"
            };
            let password = match login {
                Some(login) if login.is_safe_in_command => " '--password={option.password}'",
                Some(_) => return None,
                None => "",
            };
            Some(format!(
                "{program} --no-defaults -h {{host}} -P {{client_port}} -u root{password} flush-logs"
            ))
        }
        _ => None,
    }
}

/// Returns the command-line client in the image of Redis or Valkey, with the password.
pub(super) fn redis_cli(nodes: &ServiceGroup<'_>, has_password: bool) -> String {
    let program = if nodes.has_image("valkey") {
        "valkey-cli"
    } else {
        "redis-cli"
    };
    let password = if has_password { " -a '{option.password}'" } else { "" };
    format!("{program}{password}")
}
