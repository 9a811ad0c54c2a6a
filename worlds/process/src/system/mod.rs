//! The description of the system under test: its programs and their arguments, its system file, and the layout of a
//! cluster that runs it.

pub(crate) mod config;
pub(crate) mod declared;
mod etcd;
pub mod file;
pub mod fit;
pub(crate) mod layout;
pub(crate) mod network_mode;
pub mod shipped;
pub mod template;
pub mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tribunal_history::{FaultKind, Incarnation, NodeId};

use crate::support::error::WorldError;
pub use file::{SystemFile, SystemFiles};
pub use shipped::Shipped;

/// A system whose nodes are processes.
#[derive(Clone, Debug)]
pub enum System {
    /// The bundled store, which is part of this binary.
    Builtin(Builtin),
    /// An unmodified etcd.
    Etcd(Etcd),
    /// A system that a file describes.
    File(Arc<SystemFile>),
}

/// The bundled store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Builtin {
    /// Tribunal's binary.
    pub executable: PathBuf,
    /// The handling of unsynced writes when a node is killed.
    pub disk: DiskMode,
    /// Names of injected defects.
    pub defects: Vec<String>,
}

/// The values of `node --disk`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskMode {
    /// Unsynced writes are lost, as in a power failure.
    #[default]
    Volatile,
    /// Unsynced writes survive in the page cache, as after a plain SIGKILL.
    Real,
}

impl DiskMode {
    /// Returns the name in flags.
    pub fn name(self) -> &'static str {
        match self {
            Self::Volatile => "volatile",
            Self::Real => "real",
        }
    }
}

impl FromStr for DiskMode {
    type Err = WorldError;

    fn from_str(text: &str) -> Result<Self, WorldError> {
        [Self::Volatile, Self::Real]
            .into_iter()
            .find(|mode| mode.name() == text)
            .ok_or_else(|| WorldError::UnknownDisk(text.to_owned()))
    }
}

/// An etcd binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// The path.
    pub binary: PathBuf,
    /// The version, such as `3.4.23`.
    pub version: String,
}

/// The parameters of a node's start, for [`System::arguments`].
#[derive(Clone, Debug)]
pub struct NodeStart<'a> {
    /// The node.
    pub node: NodeId,
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The data directory.
    pub data: &'a Path,
    /// The path of its evidence, if the system writes any.
    pub evidence: &'a Path,
    /// The address for clients.
    pub client: SocketAddr,
    /// The address on which it listens for peers.
    pub peer: SocketAddr,
    /// The address that peers use for each node, including this one.
    pub advertised: &'a [(NodeId, SocketAddr)],
    /// The cluster token, so that nodes of different runs never form a cluster.
    pub token: &'a str,
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Time without a heartbeat after which a follower stands for election.
    pub election: Duration,
    /// True if it joins a running cluster, as a member that was added to it.
    pub joins: bool,
    /// Settings for snapshots and log compaction.
    pub snapshots: Snapshots,
}

/// Settings that keep the logs short; by default, the nodes' own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshots {
    /// `--snapshot-count`: number of applied entries between snapshots.
    pub count: Option<u64>,
    /// `--snapshot-catchup-entries`: number of entries that a snapshot leaves in the log; see
    /// [`System::keeps_entries`].
    pub catchup_entries: Option<u64>,
}

impl System {
    /// Parses `--system`: `FILE.toml`, which may start programs, so it must come from the user; a system that comes
    /// with Tribunal, such as `redis`; `builtin`; `etcd` or `etcd:NAME` (found in `PATH`); `etcd:VERSION` (built if
    /// missing); or `etcd:/path/to/FILE`. `disk` and `defects` are for the bundled store. A binary is also executed to
    /// check it. A system file is read only if it is not yet among `files`.
    ///
    /// # Errors
    /// Returns an error if the name is unknown, if the binary is missing, not executable or not an etcd, or if defects
    /// are given for a system other than the bundled store. Whether a defect exists is checked by the store.
    pub fn parse(text: &str, disk: &str, defects: &[String], files: &SystemFiles) -> Result<Self, WorldError> {
        let disk = disk.parse()?;
        if text != "builtin" && !defects.is_empty() {
            return Err(WorldError::NotOurs {
                system: text.to_owned(),
                defects: defects.join(", "),
            });
        }
        if let Some((shipped, options)) = Shipped::parse_with_options(text) {
            return Ok(Self::File(shipped.load(options, files)?));
        }
        if is_system_file_path(text) {
            return Ok(Self::File(files.load(Path::new(text))?));
        }
        match text.split_once(':') {
            None if text == "builtin" => Ok(Self::Builtin(Builtin {
                executable: crate::support::helper::path(),
                disk,
                defects: defects.to_vec(),
            })),
            None if text == "etcd" => Etcd::find("etcd").map(Self::Etcd),
            Some(("etcd", text)) if let Some(version) = versions::version(text) => {
                let binary = versions::Versions::of_user().get(version)?;
                Etcd::at(&binary).map(Self::Etcd)
            }
            // As in a shell, a name without a slash is searched in PATH.
            Some(("etcd", name)) if !name.is_empty() && !name.contains('/') => Etcd::find(name).map(Self::Etcd),
            Some(("etcd", file)) if !file.is_empty() => Etcd::at(Path::new(file)).map(Self::Etcd),
            _ => Err(WorldError::UnknownSystem(text.to_owned())),
        }
    }

    /// Returns whether this value of `--system` is a system that a file describes.
    pub fn is_described(text: &str) -> bool {
        is_system_file_path(text) || Shipped::parse_with_options(text).is_some()
    }

    /// Returns whether this value of `--system` names a program, or a file that names one, rather than a known system.
    pub fn names_program(text: &str) -> bool {
        if let Some((shipped, options)) = Shipped::parse_with_options(text) {
            return shipped.may_name_program(options);
        }
        let program = text.split_once(':').map(|(_, program)| program);
        is_system_file_path(text) || program.is_some_and(|program| versions::version(program).is_none())
    }

    /// Returns the name, without the path.
    pub fn name(&self) -> &str {
        match self {
            Self::Builtin(_) => "builtin",
            Self::Etcd(_) => "etcd",
            Self::File(file) => &file.name,
        }
    }

    /// Returns the version that the system reports; empty for one that a file describes.
    pub fn version(&self) -> &str {
        match self {
            Self::Builtin(_) => env!("CARGO_PKG_VERSION"),
            Self::Etcd(etcd) => &etcd.version,
            Self::File(_) => "",
        }
    }

    /// Returns the program of a node, or the file that describes the system.
    pub fn program(&self) -> &Path {
        match self {
            Self::Builtin(builtin) => &builtin.executable,
            Self::Etcd(etcd) => &etcd.binary,
            Self::File(file) => file.file_path(),
        }
    }

    /// Returns the file that describes the system, if any.
    pub fn file(&self) -> Option<&SystemFile> {
        match self {
            Self::File(file) => Some(file),
            Self::Builtin(_) | Self::Etcd(_) => None,
        }
    }

    /// Returns the roles of a cluster with this number of nodes.
    ///
    /// # Errors
    /// Returns an error if the roles need more nodes.
    pub(crate) fn roles_for(&self, nodes: u16) -> Result<file::Roles, file::SystemFileError> {
        let mut roles = self.file().map(|file| file.roles.clone()).unwrap_or_default();
        let resized = roles.resize(nodes);
        resized.map_err(|message| file::SystemFileError::at(self.program(), "", 0, message))?;
        Ok(roles)
    }

    /// Returns whether its nodes are already running, so that we neither start nor signal them.
    pub fn is_running(&self) -> bool {
        self.file()
            .is_some_and(|file| matches!(file.nodes, file::Nodes::Running(_)))
    }

    /// Returns the arguments of a node; `None` for a system that a file describes, since the file has the whole command.
    pub fn arguments(&self, start: &NodeStart<'_>) -> Vec<OsString> {
        let mut arguments = Arguments::default();
        if let Self::Builtin(_) = self {
            arguments.push_word("node");
        }
        let cluster: Vec<String> = start
            .advertised
            .iter()
            .map(|(node, at)| format!("{node}={}", http_url(*at)))
            .collect();
        let own = start.advertised.iter().find(|(node, _)| *node == start.node);
        let (_, advertised) = own.unwrap_or_else(|| panic!("{} is not in its own cluster", start.node));
        arguments.push_flag("--name", start.node);
        arguments.push_path_flag("--data-dir", start.data);
        arguments.push_flag("--listen-client-urls", http_url(start.client));
        arguments.push_flag("--advertise-client-urls", http_url(start.client));
        arguments.push_flag("--listen-peer-urls", http_url(start.peer));
        arguments.push_flag("--initial-advertise-peer-urls", http_url(*advertised));
        arguments.push_flag("--initial-cluster", cluster.join(","));
        arguments.push_flag("--initial-cluster-token", start.token);
        arguments.push_flag("--heartbeat-interval", start.heartbeat.as_millis());
        arguments.push_flag("--election-timeout", start.election.as_millis());
        if let Some(count) = start.snapshots.count {
            arguments.push_flag("--snapshot-count", count);
        }
        if let Some(entries) = start.snapshots.catchup_entries {
            arguments.push_flag("--snapshot-catchup-entries", entries);
        }
        let state = if start.joins { "existing" } else { "new" };
        match self {
            Self::Builtin(builtin) => {
                if start.joins {
                    arguments.push_flag("--initial-cluster-state", state);
                }
                arguments.push_flag("--disk", builtin.disk.name());
                for defect in &builtin.defects {
                    arguments.push_flag("--defect", defect);
                }
                arguments.push_path_flag("--evidence", start.evidence);
                arguments.push_flag("--incarnation", start.incarnation);
            }
            Self::Etcd(_) => {
                arguments.push_flag("--initial-cluster-state", state);
                arguments.push_flag("--logger", "zap");
                arguments.push_flag("--log-outputs", "stderr");
                arguments.push_flag("--log-level", "info");
            }
            Self::File(_) => return Vec::new(),
        }
        arguments.0
    }

    /// Returns whether the number of entries that a snapshot leaves in the log can be set: in etcd since 3.6.
    pub fn keeps_entries(&self) -> bool {
        match self {
            Self::Builtin(_) => true,
            Self::Etcd(etcd) => versions::is_at_least(&etcd.version, [3, 6]),
            Self::File(_) => false,
        }
    }

    /// Returns the supported kinds of faults. Membership changes of etcd need its learners, which came with 3.4.
    pub fn kinds(&self) -> BTreeSet<FaultKind> {
        let mut kinds = tribunal_nemesis::kinds_in("process");
        if self.files_to_damage().is_empty() {
            kinds.retain(|kind| ![FaultKind::BitRot, FaultKind::CutFile, FaultKind::OldFiles].contains(kind));
        }
        match self {
            Self::Builtin(_) => {}
            Self::Etcd(etcd) if versions::is_at_least(&etcd.version, [3, 4]) => {}
            Self::Etcd(_) => kinds.retain(|kind| kind.group() != "membership"),
            Self::File(file) => {
                let is_for_a_store = |kind: &FaultKind| ["membership", "maintenance", "client"].contains(&kind.group());
                kinds.retain(|kind| !is_for_a_store(kind) && *kind != FaultKind::Upgrade && !self.is_running());
                kinds.extend(file.faults.keys());
                if file.has_membership() {
                    kinds.extend(FaultKind::ALL.iter().filter(|kind| kind.group() == "membership"));
                }
            }
        }
        kinds
    }

    /// Returns patterns, within the data directory, for the files that may be damaged: those whose damage the system
    /// claims to detect.
    pub(crate) fn files_to_damage(&self) -> Vec<String> {
        let own: &[&str] = match self {
            Self::Builtin(_) => &["wal/*", "snap/*"],
            // etcd's database has no checksums.
            Self::Etcd(_) => &["member/wal/*.wal"],
            Self::File(file) => match &file.nodes {
                file::Nodes::Started(node) => return node.damage.clone(),
                file::Nodes::Running(_) => &[],
            },
        };
        own.iter().map(ToString::to_string).collect()
    }

    /// Returns another version of the system, as in `--upgrade-to`: `etcd:3.6.17` or a path for etcd, a path for the
    /// bundled store.
    ///
    /// # Errors
    /// Returns an error if it is missing or another system.
    pub fn other_version(&self, text: &str, files: &SystemFiles) -> Result<Self, WorldError> {
        match self {
            Self::Builtin(builtin) => {
                let executable = std::path::absolute(text).map_err(WorldError::file_error_mapper("find", text))?;
                File::open(&executable).map_err(WorldError::file_error_mapper("open", &executable))?;
                Ok(Self::Builtin(Builtin {
                    executable,
                    ..builtin.clone()
                }))
            }
            Self::Etcd(_) => {
                let named = text.starts_with("etcd:") || text == "etcd";
                let text = if named { text.to_owned() } else { format!("etcd:{text}") };
                Self::parse(&text, DiskMode::default().name(), &[], files)
            }
            Self::File(file) => {
                let is_file = is_system_file_path(text) || Shipped::parse_with_options(text).is_some();
                let other = is_file
                    .then(|| Self::parse(text, DiskMode::default().name(), &[], files))
                    .transpose()?;
                let is_local = |system: &Self| system.require_local_nodes().is_ok();
                let other = other.filter(|other| is_local(self) && is_local(other));
                let other = other.ok_or_else(|| WorldError::NoOtherVersion(file.name.clone()))?;
                match other.file().is_some_and(|other| file.starts_nodes_like(other)) {
                    false => Ok(other),
                    true => Err(WorldError::ProgramUnusable {
                        program: file.name.clone().into(),
                        reason:
                            "both versions start their nodes in the same way; use the option in `command` or `env`, \
                                 or name another file"
                                .to_owned(),
                    }),
                }
            }
        }
    }

    /// Returns whether its nodes write evidence.
    pub fn writes_evidence(&self) -> bool {
        matches!(self, Self::Builtin(_))
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Builtin(_) => f.write_str("builtin"),
            Self::Etcd(etcd) => write!(f, "etcd {} ({})", etcd.version, etcd.binary.display()),
            Self::File(file) => write!(
                f,
                "{} ({})",
                file.name,
                tribunal_clients::redact_argument(&file.path.to_string_lossy())
            ),
        }
    }
}

/// Returns the SHA-256 digest of a file, in hexadecimal.
///
/// # Errors
/// Returns an error if the file cannot be read.
pub fn sha256_file(path: &Path) -> Result<String, WorldError> {
    /// Every test of a search hashes the same programs. A small file could change twice within one tick of its timestamp.
    const REMEMBERED_BYTES_MIN: u64 = 4 << 20;
    type FileVersion = (u64, u64, i64, i64);
    static DIGESTS: Mutex<BTreeMap<FileVersion, String>> = Mutex::new(BTreeMap::new());
    let digests = || DIGESTS.lock().unwrap_or_else(PoisonError::into_inner);

    let mut file = File::open(path).map_err(WorldError::file_error_mapper("open", path))?;
    let metadata = file.metadata().map_err(WorldError::file_error_mapper("read", path))?;
    let version = (metadata.dev(), metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
    if let Some(digest) = digests().get(&version) {
        return Ok(digest.clone());
    }

    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = file
        .read(&mut buffer)
        .map_err(WorldError::file_error_mapper("read", path))?
    {
        hasher.update(&buffer[..length]);
    }
    let digest = hex::encode(hasher.finalize());
    if metadata.len() >= REMEMBERED_BYTES_MIN {
        digests().insert(version, digest.clone());
    }
    Ok(digest)
}

/// Returns true if this value of `--system` is the path of a system file, with or without options.
fn is_system_file_path(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.ends_with(".toml") || text.contains(".toml:")
}

fn http_url(at: SocketAddr) -> String {
    format!("http://{at}")
}

#[derive(Default)]
struct Arguments(Vec<OsString>);

impl Arguments {
    fn push_word(&mut self, word: &str) {
        self.0.push(word.into());
    }

    fn push_flag(&mut self, flag: &str, value: impl fmt::Display) {
        self.0.push(flag.into());
        self.0.push(value.to_string().into());
    }

    /// A path need not be valid UTF-8.
    fn push_path_flag(&mut self, flag: &str, value: &Path) {
        self.0.push(flag.into());
        self.0.push(value.as_os_str().to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn start<'a>(advertised: &'a [(NodeId, SocketAddr)]) -> NodeStart<'a> {
        NodeStart {
            node: NodeId(2),
            incarnation: Incarnation(3),
            data: Path::new("/r/nodes/n2/data"),
            evidence: Path::new("/r/evidence/n2-3.bin"),
            client: SocketAddr::from(([127, 7, 8, 2], 2379)),
            peer: SocketAddr::from(([127, 7, 8, 2], 2380)),
            advertised,
            token: "t",
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
            joins: false,
            snapshots: Snapshots::default(),
        }
    }

    fn links() -> [(NodeId, SocketAddr); 2] {
        [1, 2].map(|k| (NodeId(k), SocketAddr::from(([127, 7, 8, 100 + k as u8], 2380))))
    }

    fn text(system: &System) -> String {
        let links = links();
        let words = system.arguments(&start(&links));
        words
            .iter()
            .map(|word| word.to_string_lossy())
            .collect::<Vec<_>>()
            .join(" ")
    }

    const COMMON: &str = "--name n2 --data-dir /r/nodes/n2/data --listen-client-urls http://127.7.8.2:2379 \
                          --advertise-client-urls http://127.7.8.2:2379 --listen-peer-urls http://127.7.8.2:2380 \
                          --initial-advertise-peer-urls http://127.7.8.102:2380 \
                          --initial-cluster n1=http://127.7.8.101:2380,n2=http://127.7.8.102:2380 \
                          --initial-cluster-token t --heartbeat-interval 100 --election-timeout 1000";

    #[test]
    fn bundled_store_flags_extend_etcd_flags() {
        let system = System::Builtin(Builtin {
            executable: crate::support::helper::path(),
            disk: DiskMode::Volatile,
            defects: vec!["ack-before-sync".to_owned()],
        });
        let expected = format!(
            "node {COMMON} --disk volatile --defect ack-before-sync --evidence /r/evidence/n2-3.bin --incarnation 3"
        );
        assert_eq!(text(&system), expected);
    }

    #[test]
    fn joining_member_gets_join_and_snapshot_flags() {
        let system = System::Builtin(Builtin {
            executable: crate::support::helper::path(),
            disk: DiskMode::Real,
            defects: Vec::new(),
        });
        let links = links();
        let start = NodeStart {
            joins: true,
            snapshots: Snapshots {
                count: Some(500),
                catchup_entries: Some(50),
            },
            ..start(&links)
        };
        let words = system.arguments(&start);
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        let expected = "--snapshot-count 500 --snapshot-catchup-entries 50 --initial-cluster-state existing";
        assert!(words.join(" ").contains(expected), "{words:?}");
    }

    #[test]
    fn etcd_peer_urls_use_link_addresses() {
        let system = System::Etcd(Etcd {
            binary: "/usr/bin/etcd".into(),
            version: "3.4.23".to_owned(),
        });
        let expected =
            format!("{COMMON} --initial-cluster-state new --logger zap --log-outputs stderr --log-level info");
        assert_eq!(text(&system), expected);
    }

    #[test]
    fn invalid_systems_have_distinct_errors() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("etcd");
        let parse = |text: &str| System::parse(text, "volatile", &[], &SystemFiles::default());
        let at = |path: &Path| parse(&format!("etcd:{}", path.display()));

        for unknown in ["", "ectd", "etcd:", "builtin:x"] {
            assert_matches!(parse(unknown), Err(WorldError::UnknownSystem(_)), "{unknown:?}");
        }
        assert_matches!(at(&file), Err(WorldError::ProgramMissing { .. }));
        assert_matches!(at(directory.path()), Err(WorldError::ProgramUnusable { .. }));

        std::fs::write(&file, "#!/bin/sh\necho hello\n").expect("written");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).expect("permissions");
        assert_matches!(at(&file), Err(WorldError::ProgramUnusable { .. }));

        assert_matches!(at(Path::new("/bin/sh")), Err(WorldError::NotEtcd { .. }));
        // Without a slash it is a name to search for; the file that is found is checked like any other.
        assert_matches!(parse("etcd:sh"), Err(WorldError::NotEtcd { .. }));
        assert_matches!(
            parse("etcd:no-such-etcd"),
            Err(WorldError::ProgramMissing { place: "in PATH", .. })
        );
    }

    #[test]
    fn disk_mode_and_defects_require_bundled_store() {
        let defects = ["ack-before-sync".to_owned()];
        let Ok(System::Builtin(builtin)) = System::parse("builtin", "real", &defects, &SystemFiles::default()) else {
            panic!("the bundled store needs nothing");
        };
        assert_eq!(builtin.disk, DiskMode::Real);
        assert_eq!(builtin.defects, defects);
        assert_matches!(
            System::parse("builtin", "floppy", &[], &SystemFiles::default()),
            Err(WorldError::UnknownDisk(_))
        );
        assert_matches!(
            System::parse("etcd", "volatile", &defects, &SystemFiles::default()),
            Err(WorldError::NotOurs { .. })
        );
    }

    #[test]
    fn sha256_of_file_matches_test_vector() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), "abc").expect("written");
        // FIPS 180-4, the example for a message of one block.
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(sha256_file(file.path()).expect("readable"), expected);
    }
}
