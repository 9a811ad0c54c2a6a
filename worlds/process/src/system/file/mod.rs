//! A system described by a file: its nodes, its commands, and its client.
//!
//! The file is TOML; `docs/reference/system-file.md` describes it. It is checked completely when it is read, and an
//! error has its line, its column and the correct form.

pub(crate) mod client;
pub(crate) mod command;
pub(crate) mod compose;
pub(crate) mod declared;
mod details;
pub(crate) mod document;
pub(crate) mod error;
mod faults;
mod image;
mod node;
pub(crate) mod options;
mod quorum;
mod references;
mod requires;
mod roles;
mod spanned;
mod ssh;
mod status_checks;
mod timeouts;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use tribunal_history::{FaultKind, NodeId};
use tribunal_workload::Workload;

use super::template::Template;
pub use crate::support::file_error::SystemFileError;
pub use client::{ApiSettings, Route};
pub use command::Words;
pub(crate) use details::Details;
pub use document::Document;
pub(crate) use faults::MembershipCommands;
pub use faults::NamedFault;
pub(crate) use roles::Role;
pub(crate) use roles::Roles;
pub use spanned::Spanned;
pub(crate) use ssh::SshHosts;
pub use status_checks::StatusChecks;
pub use timeouts::Timeouts;

/// Maximum size of a system file; usual ones have a kilobyte or two.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A system that a file describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemFile {
    /// The path of the file, followed by `:NAME=VALUE,...` if options are set.
    pub path: PathBuf,
    /// The absolute path of its directory, in which commands run.
    pub folder: PathBuf,
    /// The name of the system.
    pub name: String,
    /// The command that builds its programs, once before each run.
    pub build: Option<Template>,
    /// Its nodes.
    pub nodes: Nodes,
    /// The command that exits with 0 when a node is ready; without it, a node is ready when it accepts client
    /// connections.
    pub ready: Option<Template>,
    /// The command that prints the name of the leader.
    pub leader: Option<Template>,
    /// The command that prints the data that a node itself holds, one line for each element or key.
    pub holds: Option<Template>,
    /// The kind of client.
    pub client: ClientKind,
    /// The consistency model that the system guarantees for each workload; by default the strongest one.
    pub guarantees: BTreeMap<Workload, String>,
    /// Faults that are the system's own commands.
    pub faults: BTreeMap<FaultKind, FaultCommands>,
}

/// The origin of a system's nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// Tribunal starts them.
    Started(NodeCommand),
    /// They are already running and serve clients at these addresses (`HOST:PORT`).
    Running(Vec<String>),
}

/// The command that starts a node, with its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCommand {
    /// The program and its arguments.
    pub command: Template,
    /// Files to write into the data directory before the first start, with placeholders.
    pub files: BTreeMap<String, String>,
    /// The default number of nodes.
    pub count: Option<u16>,
    /// Patterns for the files in the data directory that may be damaged.
    pub damage: Vec<String>,
}

/// The kind of client that a system needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A client of etcd's API.
    Etcd(Functions),
    /// A process that uses Maelstrom's messages.
    Command(Template, Functions),
    /// A client that the file declares, or the one in `Details::api`. It handles the same messages inside Tribunal.
    BuiltIn(Functions),
}

impl ClientKind {
    fn functions(&self) -> &Functions {
        let (Self::Etcd(functions) | Self::Command(_, functions) | Self::BuiltIn(functions)) = self;
        functions
    }
}

/// The functions that a client supports, for each workload.
pub type Functions = BTreeMap<Workload, BTreeSet<String>>;

/// The commands of a fault, each run once for each affected node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultCommands {
    /// Starts the fault.
    pub start: Template,
    /// Ends the fault.
    pub stop: Template,
    /// Exits with 0 when the effect is visible; without it, the success of `start` is the proof.
    pub check: Option<Template>,
}

impl SystemFile {
    /// Reads and parses the file at `path`, which may end with options: `store.toml:sync=off`.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or has a mistake.
    pub fn load(path: &Path) -> Result<Self, SystemFileError> {
        let text = read_bounded(options::split_path_and_options(path).0)?;
        let absolute = std::path::absolute(options::split_path_and_options(path).0)
            .map_err(|error| unreadable_error(path, &error))?;
        Self::parse(path, &absolute, &text)
    }

    /// Returns the text of the file at `path`, with the values of its options filled in.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, is too large for a system file, or has a mistake in its options.
    pub fn text(path: &Path) -> Result<String, SystemFileError> {
        let text = read_bounded(options::split_path_and_options(path).0)?;
        match text.parse::<toml::Table>() {
            Ok(_) => substitute_options(path, &text),
            // Parsing reports the error.
            Err(_) => Ok(text),
        }
    }

    /// Returns the path of the file and its text, both without the values of its options.
    pub fn source(&self) -> Result<(&Path, String), SystemFileError> {
        let path = options::split_path_and_options(&self.path).0;
        Ok((path, read_bounded(path)?))
    }

    /// Returns true if an upgrade to `other` would certainly change nothing.
    pub(super) fn starts_nodes_like(&self, other: &Self) -> bool {
        let (Ok(own), Ok(theirs)) = (self.details(), other.details()) else {
            return false;
        };
        let mut roles = own.roles.iter().zip(theirs.roles.iter());
        (&self.folder, &self.nodes, &self.build) == (&other.folder, &other.nodes, &other.build)
            && own.search_path() == theirs.search_path()
            && roles.all(|((one, _), (other, _))| {
                one.image.is_none() && (&one.node, &one.env, &one.cwd) == (&other.node, &other.env, &other.cwd)
            })
    }

    /// Returns `text` without the values of this system's secret options.
    pub fn hide_secrets(&self, text: &str) -> String {
        options::hide_secrets(&self.path, text)
    }

    /// Parses the text of the file at `path`; commands run in the directory of its `absolute` path.
    ///
    /// # Errors
    /// Returns an error if the text has a mistake.
    pub fn parse(path: &Path, absolute: &Path, text: &str) -> Result<Self, SystemFileError> {
        Self::parse_with_details(path, absolute, text).map(|(file, _)| file)
    }

    /// Like [`SystemFile::parse`], and also returns the other settings.
    pub(crate) fn parse_with_details(
        path: &Path,
        absolute: &Path,
        text: &str,
    ) -> Result<(Self, Details), SystemFileError> {
        let text = substitute_options(path, text)?;
        let document = toml::from_str::<Document>(&text).map_err(error::from_toml_error);
        let file = document.and_then(|document| document.into_system_file(path, absolute));
        let file = file
            .and_then(|(file, details)| references::check_references(&text, &file, &details).map(|()| (file, details)));
        file.map_err(|mistake| SystemFileError::at(path, &text, error::error_offset(&mistake, &text), mistake.1))
    }

    /// Checks that everything in the file's `[requires]` table is installed.
    ///
    /// # Errors
    /// Returns an error that names what is missing, and how to install it.
    pub fn require_installed(&self) -> Result<(), SystemFileError> {
        let mut details = self.details()?;
        let has_image = details.roles.iter().any(|(role, _)| role.image.is_some());
        if details.has_other_hosts() || has_image {
            details.requires.forget_programs();
        }
        let search_path = details.search_path().or_else(|| std::env::var_os("PATH"));
        let checked = details
            .requires
            .check_installed(&self.folder, &search_path.unwrap_or_default());
        checked.map_err(|(span, message)| {
            let text = Self::text(&self.path).unwrap_or_default();
            SystemFileError::at(&self.path, &text, span.start, message)
        })
    }

    /// Returns the functions that the client supports, for each workload.
    pub fn functions(&self) -> &Functions {
        self.client.functions()
    }

    /// Checks that the file's client can run a built-in workload.
    ///
    /// # Errors
    /// Returns an error if the file has no client, or lists no functions for it.
    pub fn require_functions(&self) -> Result<(), SystemFileError> {
        if !self.functions().is_empty() {
            return Ok(());
        }
        Err(SystemFileError {
            path: options::split_path_and_options(&self.path).0.to_owned(),
            line: 1,
            column: 1,
            message: "expected a table [client] with a `command` and its functions, such as \
                      functions.register = [\"read\", \"write\"], or with an `api`"
                .to_owned(),
        })
    }

    /// Returns the workload that the file chooses, or else the first that its client supports.
    pub fn default_workload(&self) -> Option<Workload> {
        let chosen = self
            .details()
            .ok()
            .and_then(|details| details.default_workload?.parse().ok());
        chosen.or(self.functions().keys().next().copied())
    }

    /// Returns the settings for which this type has no field. It reads the file again, so keep the result. A value that
    /// was not loaded from a file has the default settings.
    ///
    /// # Errors
    /// Returns an error if a mistake has been added to the file since it was loaded.
    pub fn details(&self) -> Result<Details, SystemFileError> {
        let absolute = self.folder.join(
            options::split_path_and_options(&self.path)
                .0
                .file_name()
                .unwrap_or_default(),
        );
        match read_bounded(&absolute) {
            Ok(text) => Self::parse_with_details(&self.path, &absolute, &text).map(|(_, details)| details),
            Err(_) => Ok(Details::default()),
        }
    }

    /// Returns true if the file asks for `disk = "volatile"`.
    pub fn has_volatile_disk(&self) -> bool {
        self.details().is_ok_and(|details| details.has_volatile_disk)
    }

    /// Returns the number of nodes, if the file has one.
    pub fn count(&self) -> Option<u16> {
        match &self.nodes {
            Nodes::Started(node) => node.count,
            Nodes::Running(endpoints) => u16::try_from(endpoints.len()).ok(),
        }
    }

    /// Returns the client address of a node that is already running.
    pub fn endpoint(&self, node: NodeId) -> Option<&str> {
        match &self.nodes {
            Nodes::Started(_) => None,
            Nodes::Running(endpoints) => endpoints.get(usize::from(node.0).checked_sub(1)?).map(String::as_str),
        }
    }
}

/// Reads a file in bounded memory, whatever kind of file it is.
fn read_bounded(path: &Path) -> Result<String, SystemFileError> {
    let mut text = String::new();
    let file = std::fs::File::open(path);
    let size = file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    match size.map_err(|error| unreadable_error(path, &error))? as u64 {
        0..=FILE_BYTES_MAX => Ok(text),
        _ => Err(unreadable_error(
            path,
            &"it is larger than 1 MiB, the limit for a system file",
        )),
    }
}

/// Fills in the options of a file: those at the end of `path`, and the defaults of the others.
fn substitute_options(path: &Path, text: &str) -> Result<String, SystemFileError> {
    let substituted = options::substitute(text, options::split_path_and_options(path).1);
    substituted.map_err(|(span, message)| SystemFileError::at(path, text, span.start, message))
}

fn unreadable_error(path: &Path, reason: &dyn fmt::Display) -> SystemFileError {
    let message = format!("cannot be read: {reason}; to create a system file, run `tribunal init NAME`");
    SystemFileError::at(path, "", 0, message)
}

#[cfg(test)]
mod tests;
