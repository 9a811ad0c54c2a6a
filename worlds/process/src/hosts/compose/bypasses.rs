//! Finds the paths between the containers of a project that do not lead through the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

/// Describes each such path in a rewritten project, whose services `nodes` are the nodes.
pub(super) fn find_bypasses(config: &Value, nodes: &[String]) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    // The services that mount each source, and the path of a writable mount.
    let mut sources: BTreeMap<&str, (BTreeSet<&String>, Option<&str>)> = BTreeMap::new();
    for (name, service) in config["services"].as_object().into_iter().flatten() {
        for mount in service["volumes"].as_array().into_iter().flatten() {
            // A single file is configuration, and cannot hold a socket.
            let is_directory = |source: &&str| mount["type"] == "volume" || Path::new(source).is_dir();
            if let Some(source) = mount["source"].as_str().filter(is_directory) {
                let (users, target) = sources.entry(source).or_default();
                users.insert(name);
                *target = target.or(mount["target"].as_str().filter(|_| mount["read_only"] != true));
            }
        }
        if service["network_mode"] == "host" {
            paths.insert(format!("the service {name}, which uses the host's network"));
        }
        let volumes_from = service["volumes_from"].as_array().into_iter().flatten();
        let mut others: Vec<&str> = volumes_from
            .filter_map(|from| from.as_str()?.split(':').next())
            .collect();
        others.extend(
            ["ipc", "pid"]
                .iter()
                .filter_map(|key| service[key].as_str()?.strip_prefix("service:")),
        );
        for other in others {
            if nodes.iter().any(|node| node == name || node == other) {
                paths.insert(format!("the files or memory that {name} shares with {other}"));
            }
        }
    }
    for (users, target) in sources.into_values() {
        if let Some(target) = target.filter(|_| users.len() > 1 && users.iter().any(|user| nodes.contains(user))) {
            paths.insert(format!("the shared volume {target}"));
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shared_mount_bypasses_partition_only_if_writable() {
        let mount = |source, is_read_only| json!({"type": "volume", "source": source, "target": format!("/{source}"), "read_only": is_read_only});
        let config = json!({"services": {
            "a": {"volumes": [mount("own", false), mount("sockets", true), mount("certs", true)]},
            "b": {"volumes": [mount("sockets", false), mount("certs", true)], "ipc": "service:a"},
            "grafana": {"volumes": [mount("metrics", false)], "network_mode": "host"},
            "prometheus": {"volumes": [mount("metrics", false)], "volumes_from": ["grafana:ro"]},
        }});
        assert_eq!(
            Vec::from_iter(find_bypasses(&config, &["a".to_owned(), "b".to_owned()])),
            [
                "the files or memory that b shares with a",
                "the service grafana, which uses the host's network",
                "the shared volume /sockets"
            ]
        );
    }
}
