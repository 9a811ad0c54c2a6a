//! Collects the assertions of the nodes' containers through a directory that is mounted in each of them.

use std::io;
use std::path::Path;

use serde_json::{Value, json};
use tribunal_agent::AssertionInbox;
use tribunal_history::NodeId;

use crate::system::layout::{ASSERTIONS_INBOX, ASSERTIONS_PREFIX, node_directory};

/// The path of the directory inside a container.
const MOUNT_POINT: &str = "/.tribunal-assertions";

/// The inboxes of the nodes. They outlast restarts, because a container keeps its mounts.
#[derive(Debug)]
pub(super) struct ContainerAssertions(Vec<AssertionInbox>);

impl ContainerAssertions {
    /// Creates an inbox for each of the services that are `nodes`, and adds it to the service in `config`.
    pub(super) fn attach(config: &mut Value, nodes: &[String], run_dir: &Path) -> io::Result<Self> {
        let attach = |(node, name): (NodeId, &String)| {
            let directory = std::path::absolute(node_directory(run_dir, node))?;
            let inbox = AssertionInbox::create(directory.join(ASSERTIONS_INBOX))?;
            let service = &mut config["services"][name];
            // Compose would expand a `$`.
            let source = inbox.path().to_string_lossy().replace('$', "$$");
            let mount = json!({"type": "bind", "source": source, "target": MOUNT_POINT});
            let own = service["volumes"].as_array().into_iter().flatten().cloned();
            service["volumes"] = own.chain([mount]).collect();
            let (variable, path) = AssertionInbox::variable(Path::new(MOUNT_POINT));
            match &mut service["environment"] {
                Value::Array(entries) => entries.push(format!("{variable}={}", path.display()).into()),
                entries => entries[variable] = json!(path),
            }
            Ok(inbox)
        };
        (1..)
            .map(NodeId)
            .zip(nodes)
            .map(attach)
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Moves the assertions to one file in each node's directory. Call this once the containers are gone.
    pub(super) fn collect(self) -> io::Result<()> {
        self.0.into_iter().try_for_each(|inbox| {
            let path = inbox.path().with_file_name(format!("{ASSERTIONS_PREFIX}0.jsonl"));
            inbox.append_to(&path)
        })
    }
}
