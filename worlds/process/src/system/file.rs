//! A system described by a file: its nodes, its commands, and its client.
//!
//! The file is TOML; `docs/guide/your-own-store.md` describes it. It is checked completely when it is read, and an
//! error has its line, its column and the correct form.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;
use toml::Spanned;
use tribunal_history::{FaultKind, NodeId};
use tribunal_workload::Workload;

use super::template::{self, Template};

/// Maximum size of a system file; usual ones have a kilobyte or two.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A system that a file describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The absolute path of its folder, in which commands run.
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
    /// Files to write into the data folder before the first start, with placeholders.
    pub files: BTreeMap<String, String>,
    /// The default number of nodes.
    pub count: Option<u16>,
    /// Patterns for the files in the data folder that may be damaged.
    pub damage: Vec<String>,
}

/// The kind of client that a system needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// A client of etcd's API.
    Etcd(Functions),
    /// A process that uses Maelstrom's messages.
    Command(Template, Functions),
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

/// An error in a system file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}:{line}:{column}: {message}", path.display())]
pub struct SystemFileError {
    /// The path of the file.
    pub path: PathBuf,
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
    /// The problem, and the correct form.
    pub message: String,
}

/// The position and the text of an error.
type Wrong = (Range<usize>, String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    name: Option<Spanned<String>>,
    build: Option<Spanned<Words>>,
    endpoints: Option<Spanned<Vec<Spanned<String>>>>,
    node: Option<Spanned<WrittenNode>>,
    ready: Option<Spanned<Words>>,
    leader: Option<Spanned<Words>>,
    holds: Option<Spanned<Words>>,
    client: Option<WrittenClient>,
    #[serde(default)]
    guarantees: BTreeMap<Spanned<String>, Spanned<String>>,
    #[serde(default)]
    fault: BTreeMap<Spanned<String>, WrittenFault>,
    // The runner reads these.
    #[serde(default, rename = "model")]
    _model: IgnoredAny,
    #[serde(default, rename = "workload")]
    _workload: IgnoredAny,
    #[serde(default, rename = "check")]
    _check: IgnoredAny,
    #[serde(default, rename = "logs")]
    _logs: IgnoredAny,
    #[serde(default, rename = "assertions")]
    _assertions: IgnoredAny,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenNode {
    command: Spanned<Words>,
    count: Option<Spanned<u16>>,
    disk: Option<WrittenDisk>,
    #[serde(default)]
    files: BTreeMap<Spanned<String>, Spanned<String>>,
    #[serde(default)]
    damage: Vec<Spanned<String>>,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum WrittenDisk {
    Volatile,
    Real,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenClient {
    command: Option<Spanned<Words>>,
    api: Option<Spanned<String>>,
    #[serde(default)]
    functions: BTreeMap<Spanned<String>, Vec<Spanned<String>>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenFault {
    start: Spanned<Words>,
    stop: Spanned<Words>,
    check: Option<Spanned<Words>>,
}

/// A command, either as one string with a shell's quoting, or as a list of words.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a command: a text, or a list of its words")]
#[non_exhaustive]
pub enum Words {
    /// One string.
    Line(String),
    /// A list of words.
    List(Vec<String>),
}

impl Words {
    /// Returns the words.
    ///
    /// # Errors
    /// Returns an error if a quote is not closed.
    pub fn split(self) -> Result<Vec<String>, String> {
        match self {
            Self::List(words) => Ok(words),
            Self::Line(line) => shlex::split(&line).ok_or_else(|| "a quote is not closed".to_owned()),
        }
    }
}

impl SystemFileError {
    /// Creates the error at a byte offset in the text of a file.
    pub fn at(path: &Path, text: &str, offset: usize, message: String) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Self {
            path: path.to_owned(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message,
        }
    }
}

impl SystemFile {
    /// Reads and parses the file at `path`.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or has a mistake.
    pub fn load(path: &Path) -> Result<Self, SystemFileError> {
        let text = Self::text(path)?;
        let absolute = std::path::absolute(path).map_err(|error| unreadable(path, &error))?;
        Self::parse(path, &absolute, &text)
    }

    /// Returns the text of the file at `path`.
    ///
    /// # Errors
    /// Returns an error if it cannot be read, or is too large for a system file.
    pub fn text(path: &Path) -> Result<String, SystemFileError> {
        let size = std::fs::metadata(path).map_err(|error| unreadable(path, &error))?.len();
        if size > FILE_BYTES_MAX {
            return Err(unreadable(
                path,
                &format!("it has {size} bytes, which no system file has"),
            ));
        }
        std::fs::read_to_string(path).map_err(|error| unreadable(path, &error))
    }

    /// Parses the text of the file at `path`; commands run in the folder of its `absolute` path.
    ///
    /// # Errors
    /// Returns an error if the text has a mistake.
    pub fn parse(path: &Path, absolute: &Path, text: &str) -> Result<Self, SystemFileError> {
        let read = toml::from_str::<Written>(text).map_err(|error| {
            let message = error.message().replace('\n', "; ");
            (error.span().unwrap_or(0..0), message)
        });
        let file = read.and_then(|written| written.check(path, absolute));
        file.map_err(|(at, message)| SystemFileError::at(path, text, at.start, message))
    }

    /// Returns the functions that the client supports, for each workload.
    pub fn functions(&self) -> &Functions {
        match &self.client {
            ClientKind::Etcd(functions) | ClientKind::Command(_, functions) => functions,
        }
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
            path: self.path.clone(),
            line: 1,
            column: 1,
            message: "expected a table [client] with a `command` and its functions, such as \
                      functions.register = [\"read\", \"write\"]"
                .to_owned(),
        })
    }

    /// Returns the default workload: registers, if the client supports them.
    pub fn default_workload(&self) -> Workload {
        let first = self.functions().keys().next().copied();
        first.unwrap_or(Workload::Register)
    }

    /// Returns true if the file asks for `disk = "volatile"`. This reads the file again, since the type has no field for
    /// the setting.
    pub fn has_volatile_disk(&self) -> bool {
        let path = self.folder.join(self.path.file_name().unwrap_or_default());
        let written = toml::from_str::<Written>(&std::fs::read_to_string(path).unwrap_or_default());
        let disk = written.ok().and_then(|written| written.node?.into_inner().disk);
        disk == Some(WrittenDisk::Volatile)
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

fn unreadable(path: &Path, reason: &dyn fmt::Display) -> SystemFileError {
    let message = format!("cannot be read: {reason}; make one with `tribunal init NAME --lang python`");
    SystemFileError::at(path, "", 0, message)
}

impl Written {
    fn check(self, path: &Path, absolute: &Path) -> Result<SystemFile, Wrong> {
        let folder = absolute.parent().unwrap_or(Path::new("/")).to_owned();
        let nodes = match (self.node, self.endpoints) {
            (Some(node), None) => Nodes::Started(node.into_inner().check()?),
            (None, Some(endpoints)) => Nodes::Running(endpoints_of(endpoints)?),
            (Some(node), Some(_)) => {
                let both = "nodes are started by a [node] or run already at `endpoints`: leave out one of the two";
                return Err((node.span(), both.to_owned()));
            }
            (None, None) => {
                let neither = "expected a table [node] with the `command` of a node, or `endpoints` that run already";
                return Err((0..0, neither.to_owned()));
            }
        };
        let stem = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let name = match self.name {
            Some(name) if name.get_ref().trim().is_empty() => return Err((name.span(), "it is empty".to_owned())),
            Some(name) => name.into_inner(),
            None => stem,
        };
        let mut guarantees = BTreeMap::new();
        // A test that is written in Rust may bring its own client.
        let client = self.client.map(|client| client.check(&nodes)).transpose()?;
        let client = client.unwrap_or(ClientKind::Etcd(Functions::new()));
        for (workload, model) in self.guarantees {
            guarantees.insert(workload_of(&workload)?, model.into_inner());
        }
        let mut faults = BTreeMap::new();
        for (kind, commands) in self.fault {
            let known = FaultKind::ALL.into_iter().find(|known| known.name() == kind.get_ref());
            let Some(known) = known else {
                let names: Vec<&str> = FaultKind::ALL.iter().map(|kind| kind.name()).collect();
                return Err((
                    kind.span(),
                    format!("no fault is called so; there are: {}", names.join(", ")),
                ));
            };
            let commands = FaultCommands {
                start: command(commands.start)?,
                stop: command(commands.stop)?,
                check: commands.check.map(command).transpose()?,
            };
            faults.insert(known, commands);
        }
        Ok(SystemFile {
            path: path.to_owned(),
            folder,
            name,
            build: self.build.map(command).transpose()?,
            nodes,
            ready: self.ready.map(command).transpose()?,
            leader: self.leader.map(command).transpose()?,
            holds: self.holds.map(command).transpose()?,
            client,
            guarantees,
            faults,
        })
    }
}

impl WrittenNode {
    fn check(self) -> Result<NodeCommand, Wrong> {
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

impl WrittenClient {
    fn check(self, nodes: &Nodes) -> Result<ClientKind, Wrong> {
        let is_etcd = self.api.is_some();
        let mut functions = Functions::new();
        // These workloads of etcd's API have no functions to choose from. They compact and delete ranges of keys, and
        // their checks need every change since the store was created, so they do not run on existing nodes.
        let needs_new_store =
            |workload: &Workload| is_etcd && workload.is_for_etcd() && workload.functions().is_empty();
        if let Nodes::Started(_) = nodes {
            let all = Workload::ALL.into_iter().filter(needs_new_store);
            functions.extend(all.map(|workload| (workload, BTreeSet::new())));
        }
        for (name, named) in self.functions {
            let workload = workload_of(&name)?;
            if needs_new_store(&workload) {
                let message = match nodes {
                    Nodes::Started(_) => {
                        format!("{workload} has no functions to list; remove this line and run with `-w {workload}`")
                    }
                    Nodes::Running(_) => {
                        format!("{workload} needs an empty store; use a [node] instead of `endpoints`")
                    }
                };
                return Err((name.span(), message));
            }
            functions.insert(workload, functions_of(workload, &name, named, is_etcd)?);
        }
        match (self.command, self.api) {
            (Some(words), None) => Ok(ClientKind::Command(command(words)?, functions)),
            (None, Some(api)) if api.get_ref() == "etcd" => Ok(ClientKind::Etcd(functions)),
            (None, Some(api)) => Err((api.span(), "expected \"etcd\", or a `command` in its place".to_owned())),
            (Some(words), Some(_)) => Err((words.span(), "leave out `command` or `api`".to_owned())),
            (None, None) => Err((0..0, "[client] needs a `command`, or `api = \"etcd\"`".to_owned())),
        }
    }
}

/// Checks the functions of a workload: all required ones must be present, and no unknown ones.
fn functions_of(
    workload: Workload,
    at: &Spanned<String>,
    named: Vec<Spanned<String>>,
    is_etcd: bool,
) -> Result<BTreeSet<String>, Wrong> {
    let known = workload.functions();
    if known.is_empty() || is_etcd && !workload.is_for_etcd() {
        return Err((at.span(), format!("{workload} cannot be run with this client")));
    }
    for one in &named {
        if !known.iter().any(|known| known.name == one.get_ref()) {
            let names: Vec<&str> = known.iter().map(|known| known.name).collect();
            let message = format!(
                "{workload} has no function {:?}; it has: {}",
                one.get_ref(),
                names.join(", ")
            );
            return Err((one.span(), message));
        }
    }
    let functions: BTreeSet<String> = named.into_iter().map(Spanned::into_inner).collect();
    let missing = known
        .iter()
        .find(|known| !known.is_optional && !functions.contains(known.name));
    match missing {
        Some(missing) => Err((
            at.span(),
            format!("{workload} needs the function {:?} too", missing.name),
        )),
        None => Ok(functions),
    }
}

fn workload_of(name: &Spanned<String>) -> Result<Workload, Wrong> {
    let parsed = name.get_ref().parse::<Workload>();
    parsed.map_err(|error| (name.span(), error.to_string()))
}

fn endpoints_of(endpoints: Spanned<Vec<Spanned<String>>>) -> Result<Vec<String>, Wrong> {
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

fn command(words: Spanned<Words>) -> Result<Template, Wrong> {
    let span = words.span();
    let words = words.into_inner().split();
    words.and_then(Template::new).map_err(|wrong| (span, wrong))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOY: &str = r#"
[node]
command = "python3 server.py --name {name} 'a b'"
[client]
command = ["python3", "client.py", "{client}"]
functions.register = ["read", "write"]
"#;

    fn parse(text: &str) -> Result<SystemFile, String> {
        let path = Path::new("toy/store.toml");
        SystemFile::parse(path, Path::new("/w/toy/store.toml"), text).map_err(|error| error.to_string())
    }

    #[test]
    fn a_short_file_is_enough() {
        let file = parse(TOY).expect("a system");
        assert_eq!(
            (file.name.as_str(), file.folder.as_path()),
            ("toy", Path::new("/w/toy"))
        );
        assert_eq!(file.default_workload(), Workload::Register);
        let Nodes::Started(node) = &file.nodes else {
            panic!("nodes that are started")
        };
        let words = node
            .command
            .render(&template::Values::of_endpoint(NodeId(2), &file.folder, "h:1"));
        assert_eq!(words, ["python3", "server.py", "--name", "n2", "a b"]);
    }

    #[test]
    fn the_workloads_of_etcd_need_its_api_and_a_new_store() {
        let client = "[client]\napi = \"etcd\"\nfunctions.register = [\"read\", \"write\"]\n";
        let started = parse(&format!("[node]\ncommand = \"etcd\"\n{client}")).expect("a system");
        let names: Vec<&str> = started.functions().keys().map(|workload| workload.name()).collect();
        assert_eq!(names, ["register", "requests", "lease", "watch", "lock", "kubernetes"]);
        let running = format!("endpoints = [\"127.0.0.1:2379\"]\n{client}");
        assert_eq!(parse(&running).expect("a system").functions().len(), 1);
        let error = parse(&format!("{running}functions.watch = []")).expect_err("it has keys of its own");
        assert!(error.contains("watch needs an empty store"), "{error}");
        assert_eq!(parse(TOY).expect("a system").functions().len(), 1);
    }

    #[test]
    fn each_mistake_is_told_with_its_place_and_what_would_be_right() {
        let changed = |from: &str, to: &str| {
            assert!(TOY.contains(from), "{from}");
            parse(&TOY.replacen(from, to, 1)).expect_err(to)
        };
        for (from, to, expected) in [
            ("[node]", "[node", "toy/store.toml:2:"),
            ("[node]", "[nodes]", "toy/store.toml:2:2: unknown field `nodes`"),
            (
                "{name}",
                "{nmae}",
                "toy/store.toml:3:11: there is no placeholder {nmae}",
            ),
            ("'a b'", "'a b", "toy/store.toml:3:11: a quote is not closed"),
            (
                "\"python3 server.py --name {name} 'a b'\"",
                "3",
                "toy/store.toml:3:11: expected a command",
            ),
            (
                "\"write\"",
                "\"wirte\"",
                "toy/store.toml:6:31: register has no function \"wirte\"; it has: read, write, cas",
            ),
            (
                ", \"write\"",
                "",
                "toy/store.toml:6:11: register needs the function \"write\" too",
            ),
            (
                "functions.register",
                "functions.registre",
                "toy/store.toml:6:11: no workload is called \"registre\"",
            ),
            (
                "[client]",
                "[fault.kil]\nstart=\"a\"\nstop=\"b\"\n[client]",
                "toy/store.toml:4:8: no fault is called so",
            ),
            (
                "[client]",
                "disk = \"ram\"\n[client]",
                "toy/store.toml:4:8: unknown variant `ram`, expected `volatile` or `real`",
            ),
            (
                "[client]",
                "count = 0\n[client]",
                "toy/store.toml:4:9: expected a number from 1 to 9",
            ),
            (
                "[node]",
                "endpoints = [\"a:1\"]\n[node]",
                "nodes are started by a [node] or run already",
            ),
        ] {
            let error = changed(from, to);
            assert!(error.contains(expected), "{to}: {error}");
        }
        assert!(parse("").expect_err("nothing").contains("expected a table [node]"));
    }
}
