//! The key `quorum`: what a majority of the nodes has done when a write is acknowledged.

use std::num::NonZeroU16;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_history::NodeId;

use super::error::{SpannedError, unknown_name_message};
use super::{Roles, Spanned};

#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = r#"expected "replicated", "durable", or { promise = "durable", voters = ["ROLE"], replicas = 3 }"#
)]
#[schemars(title = "string or table")]
pub(super) enum QuorumKey {
    Promise(String),
    Table {
        promise: String,
        voters: Option<Vec<String>>,
        replicas: Option<NonZeroU16>,
    },
}

/// The checked value of `quorum`.
#[derive(Clone, Debug)]
pub struct DeclaredQuorum {
    is_durable: bool,
    /// The names of roles and nodes.
    voters: Option<Vec<String>>,
    replicas: Option<NonZeroU16>,
}

impl DeclaredQuorum {
    /// Returns `None` for the promise "none", which lets an option withdraw it.
    pub(super) fn parse(key: Spanned<QuorumKey>, roles: &Roles) -> Result<Option<Self>, SpannedError> {
        let span = key.span();
        let (promise, voters, replicas) = match key.into_inner() {
            QuorumKey::Promise(promise) => (promise, None, None),
            QuorumKey::Table {
                promise,
                voters,
                replicas,
            } => (promise, voters, replicas),
        };

        let promises = ["replicated", "durable", "none"];
        if !promises.contains(&promise.as_str()) {
            return Err((span, unknown_name_message("promise", &promise, promises)));
        }
        if voters.as_ref().is_some_and(Vec::is_empty) {
            return Err((
                span,
                "`voters` is empty; name the roles or nodes that vote and hold data".to_owned(),
            ));
        }

        let known = Vec::from_iter(roles.iter().map(|(role, _)| role.name.as_str()));
        let is_node = |name: &str| name.parse::<NodeId>().is_ok_and(|node| node.to_string() == name);
        if let Some(name) = voters
            .iter()
            .flatten()
            .find(|name| !known.contains(&name.as_str()) && !is_node(name))
        {
            return Err((span, unknown_name_message("role", name, known)));
        }

        let is_durable = promise == "durable";
        Ok((promise != "none").then_some(Self {
            is_durable,
            voters,
            replicas,
        }))
    }

    /// Returns true if a majority has also synced the write.
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Returns the number of voters that hold each key, unless all do.
    pub fn replicas(&self) -> Option<usize> {
        self.replicas.map(|count| count.get().into())
    }

    /// Returns `None` if the file does not name its voters.
    pub(crate) fn is_voter(&self, node: NodeId, roles: &Roles) -> Option<bool> {
        let mut names = self.voters.as_ref()?.iter();
        Some(names.any(|name| name == roles.name_of(node) || *name == node.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::file::SystemFile;

    fn parse(value: &str) -> Result<Option<DeclaredQuorum>, String> {
        let text = format!("name = 's'\nquorum = {value}\nnode.command = 'true'");
        let parsed = SystemFile::parse("s.toml".as_ref(), "/s/s.toml".as_ref(), &text);
        parsed.map(|file| file.quorum).map_err(|error| error.to_string())
    }

    #[test]
    fn voters_are_named_by_role_or_node() {
        for (value, expected) in [
            ("'durable'", [None; 2]),
            ("{ promise = 'durable', voters = ['n2'] }", [Some(false), Some(true)]),
            ("{ promise = 'durable', voters = ['node'] }", [Some(true); 2]),
        ] {
            let quorum = parse(value).expect(value).expect("declared");
            assert_eq!(
                [1, 2].map(|node| quorum.is_voter(NodeId(node), &Roles::default())),
                expected
            );
        }
        assert!(parse("'none'").expect("valid").is_none());
    }

    #[test]
    fn quorum_errors_have_line_and_remedy() {
        for (value, remedy) in [
            ("'durabel'", "durable"),
            ("2", "replicated"),
            ("{ promise = 'durable', voters = [] }", "name the roles"),
            ("{ promise = 'durable', voters = ['nodes'] }", "unknown role"),
        ] {
            let error = parse(value).expect_err(value);
            assert!(error.contains("s.toml:2:") && error.contains(remedy), "{error}");
        }
    }
}
