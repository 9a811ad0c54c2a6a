//! The kinds of node in a system, in the order in which they start. A file with a `[node]` table has one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tribunal_history::NodeId;

use super::NodeCommand;
use super::image::RoleImage;
use crate::system::template::Template;

/// A kind of node, with its lifecycle.
#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub name: String,
    /// The number of nodes; not used for the main role.
    pub count: u16,
    /// The smallest number of nodes with which the role works.
    pub min_count: u16,
    /// The command and the files; `None` for the main role, which has them in [`SystemFile::nodes`](super::SystemFile).
    pub node: Option<NodeCommand>,
    pub user: Option<String>,
    pub image: Option<RoleImage>,
    /// A second path of the data directory, the same for every node.
    pub data_path: Option<String>,
    /// Environment variables; their values may contain placeholders.
    pub env: BTreeMap<String, String>,
    /// The commands that prepare the data directory.
    pub init: Vec<Template>,
    pub first_start: Option<Template>,
    pub bootstrap: Option<Template>,
    /// True if the other nodes start once the first one names a leader.
    pub waits_for_leader: bool,
    /// The working directory of the nodes, with placeholders.
    pub cwd: Option<String>,
    pub ready: Option<Template>,
    /// The names of the faults that may hit the nodes; `None` permits all.
    pub faults: Option<Vec<String>>,
    pub serves_clients: bool,
    /// True if the nodes cannot change the directory of the system file.
    pub is_read_only: bool,
    /// True if a service starts the server, which is then no descendant of the node's command.
    pub is_detached: bool,
}

impl Default for Role {
    fn default() -> Self {
        Self {
            name: "node".to_owned(),
            count: 1,
            min_count: 1,
            node: None,
            user: None,
            image: None,
            data_path: None,
            env: BTreeMap::new(),
            init: Vec::new(),
            first_start: None,
            bootstrap: None,
            waits_for_leader: false,
            cwd: None,
            ready: None,
            faults: None,
            serves_clients: true,
            is_read_only: false,
            is_detached: false,
        }
    }
}

/// The roles of a system. Nodes are numbered through the roles in order.
///
/// The main role is the first one that serves clients. It has all the nodes that the other roles leave, and also the
/// nodes that are added later.
#[derive(Clone, Debug)]
pub struct Roles {
    roles: Vec<Role>,
    main: usize,
}

impl Default for Roles {
    fn default() -> Self {
        Self::new(vec![Role::default()], 0)
    }
}

impl Roles {
    pub(super) fn new(roles: Vec<Role>, main: usize) -> Self {
        Self { roles, main }
    }

    /// Returns the total number of nodes for `--nodes`. A number that is too small for a total is the size of the main
    /// role, so `--system redis --nodes 3` means three servers, with or without separate nodes for the sentinels.
    pub fn total(&self, nodes: u16) -> u16 {
        let others = self.count_outside_main_role();
        if (1..=others).contains(&nodes) {
            nodes + others
        } else {
            nodes
        }
    }

    /// Returns the smallest total number of nodes. Only the main role can shrink.
    pub(crate) fn min_total_nodes(&self) -> u16 {
        self.count_outside_main_role() + self.roles[self.main].min_count
    }

    /// Returns the number of nodes outside the main role.
    fn count_outside_main_role(&self) -> u16 {
        self.roles.iter().map(|role| role.count).sum::<u16>() - self.roles[self.main].count
    }

    /// Sets the total number of nodes.
    ///
    /// # Errors
    /// Returns an error if that leaves no node for the main role.
    pub(crate) fn resize(&mut self, nodes: u16) -> Result<(), String> {
        let others = self.count_outside_main_role();
        let main = &mut self.roles[self.main];
        if others > 0 && nodes <= others {
            return Err(format!(
                "--nodes {nodes} leaves no node for the role {:?}, because it also counts the {others} of other roles; \
                 use --nodes {} or omit it",
                main.name,
                others + nodes.max(1)
            ));
        }
        main.count = nodes - others;
        Ok(())
    }

    /// Returns each role with the numbers of its initial nodes, in start order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Role, RangeInclusive<u16>)> {
        self.roles.iter().scan(0, |last, role| {
            let first = *last + 1;
            *last += role.count;
            Some((role, first..=*last))
        })
    }

    /// Returns the role of a node.
    pub(crate) fn role_of(&self, node: NodeId) -> &Role {
        let found = self.iter().find(|(_, numbers)| numbers.contains(&node.0));
        found.map_or(&self.roles[self.main], |(role, _)| role)
    }

    /// Returns true if a node is the first one of its role.
    pub(crate) fn is_first_in_role(&self, node: NodeId) -> bool {
        self.iter().any(|(_, numbers)| *numbers.start() == node.0)
    }

    /// Returns the name of a node's role.
    pub(crate) fn name_of(&self, node: NodeId) -> &str {
        &self.role_of(node).name
    }

    /// Returns true if clients connect to a node.
    pub(crate) fn serves_clients(&self, node: NodeId) -> bool {
        self.role_of(node).serves_clients
    }

    /// Returns true if a fault may hit a node. `is_called` tests whether a name applies to the fault.
    pub(crate) fn allows(&self, node: NodeId, is_called: impl Fn(&str) -> bool) -> bool {
        let names = self.role_of(node).faults.as_ref();
        names.is_none_or(|names| names.iter().any(|name| is_called(name)))
    }
}
