//! The table `[node]`, and `endpoints` in its place.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use serde::Deserialize;
use toml::Spanned;

use super::NodeCommand;
use super::command::{Words, command};
use super::error::Mistake;
use crate::system::template;

/// The nodes that Tribunal starts.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeTable {
    /// The command that runs a node.
    pub command: Spanned<Words>,
    /// The number of nodes. `--nodes` overrides it.
    pub count: Option<Spanned<u16>>,
    /// The kind of disk for the data directory, if the machine supports it. `--disk` overrides it.
    pub disk: Option<Disk>,
    /// Files to write into the data directory before the first start, by name. They may contain placeholders.
    #[serde(default)]
    pub files: BTreeMap<Spanned<String>, Spanned<String>>,
    /// Glob patterns for the files in the data directory that faults may corrupt.
    #[serde(default)]
    pub damage: Vec<Spanned<String>>,
}

/// The kind of disk for a node's data.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Disk {
    /// Killing the node loses its unsynced writes, as a power failure does.
    Volatile,
    /// An ordinary directory.
    Real,
}

impl NodeTable {
    pub(super) fn check(self) -> Result<NodeCommand, Mistake> {
        let mut files = BTreeMap::new();
        for (name, text) in self.files {
            let is_plain =
                !name.get_ref().is_empty() && !name.get_ref().contains('/') && !name.get_ref().starts_with('.');
            if !is_plain {
                return Err((
                    name.span(),
                    "expected the name of a file in the data folder, without `/`".to_owned(),
                ));
            }
            template::check(text.get_ref()).map_err(|wrong| (text.span(), wrong))?;
            files.insert(name.into_inner(), text.into_inner());
        }
        if let Some(count) = self.count.as_ref().filter(|count| !(1..=9).contains(count.get_ref())) {
            return Err((count.span(), "expected a number from 1 to 9".to_owned()));
        }
        for pattern in &self.damage {
            let is_inside = !Path::new(pattern.get_ref())
                .components()
                .any(|part| !matches!(part, Component::Normal(_)));
            if !is_inside || pattern.get_ref().is_empty() {
                let message = "expected a pattern for files below the data folder, such as \"wal/*.log\"";
                return Err((pattern.span(), message.to_owned()));
            }
            if let Err(error) = glob::Pattern::new(pattern.get_ref()) {
                return Err((pattern.span(), format!("this is no pattern: {error}")));
            }
        }
        Ok(NodeCommand {
            command: command(self.command)?,
            files,
            count: self.count.map(Spanned::into_inner),
            damage: self.damage.into_iter().map(Spanned::into_inner).collect(),
        })
    }
}

pub(super) fn endpoints_of(endpoints: Spanned<Vec<Spanned<String>>>) -> Result<Vec<String>, Mistake> {
    let span = endpoints.span();
    let endpoints = endpoints.into_inner();
    if endpoints.is_empty() || endpoints.len() > 9 {
        return Err((
            span,
            "expected one to nine addresses, such as [\"10.0.0.1:7000\"]".to_owned(),
        ));
    }
    for endpoint in &endpoints {
        let port = endpoint.get_ref().rsplit_once(':').map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(1..))) {
            return Err((
                endpoint.span(),
                "expected an address with a port, such as \"10.0.0.1:7000\"".to_owned(),
            ));
        }
    }
    Ok(endpoints.into_iter().map(Spanned::into_inner).collect())
}
