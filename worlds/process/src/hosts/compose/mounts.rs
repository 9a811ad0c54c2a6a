//! Keeps the containers of a run away from the user's files.
//!
//! Each host path that a service could write to is replaced by a private one. Configuration is copied there, and data
//! starts empty, because the data of an earlier run would show up as violations. The private paths mirror the original
//! ones, so services that share or nest their mounts still do.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use crate::system::file::compose::MountMode;
use serde_json::{Value, json};

/// Maximum size of the copy of one mount, in bytes. Each entry counts as at least one block.
const COPY_BYTES_MAX: u64 = 1 << 30;
const BLOCK_BYTES: u64 = 4096;

/// Words in a container path that mark it as configuration, or as data.
const CONFIGURATION_WORDS: [&str; 9] = [
    "etc", "conf", "config", "configs", "scripts", "certs", "tls", "ssl", "initdb",
];
const DATA_WORDS: [&str; 6] = ["data", "datalog", "pgdata", "log", "logs", "storage"];

/// Extensions of files that a node may need, so that emptying their directory could break it.
const CONFIGURATION_EXTENSIONS: [&str; 11] = [
    "conf",
    "cfg",
    "cnf",
    "ini",
    "yaml",
    "yml",
    "toml",
    "xml",
    "properties",
    "sh",
    "pem",
];

/// A mount that cannot be made private.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error(
        "the service {service:?} can write to {host_path:?}, which may be configuration or data; mount it with `:ro`, \
         or add `mounts.{target:?} = \"copy\"` (configuration) or `\"empty\"` (data) to the system file"
    )]
    Ambiguous {
        service: String,
        host_path: PathBuf,
        target: String,
    },
    #[error(
        "the service {service:?} mounts {host_path:?}, a socket or device that cannot be made private; remove the \
         mount, or add `mounts.{target:?} = \"share\"` to the system file to let the test use it"
    )]
    SpecialFile {
        service: String,
        host_path: PathBuf,
        target: String,
    },
    #[error(
        "the service {service:?} uses {container:?}, which a test must not change; remove `{key}` in the Compose file"
    )]
    ForeignContainer {
        service: String,
        key: &'static str,
        container: String,
    },
    #[error("no service has a bind mount at {0:?}; the keys of `mounts` are paths inside the containers")]
    UnknownTarget(String),
    #[error("cannot make a private copy of {host_path:?}: {error}; mount it with `:ro`")]
    Copy { host_path: PathBuf, error: io::Error },
}

/// A bind mount of a service.
struct BindMount<'a> {
    service: &'a str,
    /// The path on this machine, with its links resolved.
    host_path: PathBuf,
    target: String,
    entry: &'a mut Value,
}

/// The private paths of one run. Dropping it removes them.
#[derive(Debug)]
pub(super) struct PrivateMounts {
    root: PathBuf,
    modes: BTreeMap<PathBuf, MountMode>,
}

impl PrivateMounts {
    /// Points the mounts in the output of `compose config` at private paths under `root`, and creates these.
    /// `settings` are the user's choices, by container path.
    pub(super) fn create(
        config: &mut Value,
        settings: &BTreeMap<String, MountMode>,
        root: &Path,
    ) -> Result<Self, MountError> {
        reject_foreign_containers(config)?;
        let mut binds = collect_bind_mounts(config);
        if let Some(unknown) = settings.keys().find(|key| !binds.iter().any(|it| it.has_target(key))) {
            return Err(MountError::UnknownTarget(unknown.clone()));
        }
        // Parents come first, because a mount inside a private path must be private too.
        binds.sort_by(|one, other| one.host_path.cmp(&other.host_path));
        let mut mounts = Self {
            root: resolve_path(root),
            modes: BTreeMap::new(),
        };
        for group in binds.chunk_by_mut(|one, other| one.host_path == other.host_path) {
            let host_path = group[0].host_path.clone();
            let is_nested = host_path.ancestors().any(|path| mounts.modes.contains_key(path));
            let mode = choose_mode(group, settings, is_nested)?;
            if mode != MountMode::Share {
                for bind in group {
                    bind.entry["source"] = escape_dollars(&mounts.private_path(&host_path)).into();
                }
                mounts.modes.insert(host_path, mode);
            }
        }
        for (host_path, mode) in &mounts.modes {
            mounts.populate(host_path, *mode).map_err(|error| MountError::Copy {
                host_path: host_path.clone(),
                error,
            })?;
        }
        Ok(mounts)
    }

    fn private_path(&self, host_path: &Path) -> PathBuf {
        self.root.join(host_path.trim_prefix("/"))
    }

    /// Creates the private path of a mount, with the owners and modes of the original.
    fn populate(&self, host_path: &Path, mode: MountMode) -> io::Result<()> {
        let private = self.private_path(host_path);
        fs::create_dir_all(private.parent().unwrap_or(&self.root))?;
        if !host_path.exists() {
            return fs::create_dir_all(private);
        }
        let mut pending = vec![host_path.to_owned()];
        let mut bytes = 0;
        while let Some(from) = pending.pop() {
            let metadata = fs::symlink_metadata(&from)?;
            let to = self.private_path(&from);
            bytes += metadata.len().max(BLOCK_BYTES);
            if mode == MountMode::Copy && bytes > COPY_BYTES_MAX {
                return Err(io::Error::other("it is larger than 1 GiB"));
            }
            if metadata.is_dir() && mode == MountMode::Copy {
                for entry in fs::read_dir(&from)? {
                    // The run's own directory may be inside, and a nested mount has a mode of its own.
                    let path = entry?.path();
                    if path != self.root && !self.modes.contains_key(&path) {
                        pending.push(path);
                    }
                }
            }
            create_like(&from, &metadata, &to, mode)?;
        }
        Ok(())
    }
}

impl Drop for PrivateMounts {
    fn drop(&mut self) {
        // It is inside the run's directory, so a leftover goes with that.
        let _ = fs::remove_dir_all(&self.root);
    }
}

impl BindMount<'_> {
    fn has_target(&self, target: &str) -> bool {
        Path::new(&self.target) == Path::new(target)
    }

    /// Returns the mode that the container path suggests for a directory with contents.
    fn guess_mode(&self) -> Option<MountMode> {
        let has_word = |words: &[&str]| self.target.split(['/', '-', '_', '.']).any(|it| words.contains(&it));
        let is_data = has_word(&DATA_WORDS) || self.target.starts_with("/var/lib/");
        match (has_word(&CONFIGURATION_WORDS), is_data) {
            (true, false) => Some(MountMode::Copy),
            (false, true) if !has_configuration(&self.host_path) => Some(MountMode::Empty),
            _ => None,
        }
    }
}

/// Chooses the mode of a host path from all of its mounts.
fn choose_mode(
    group: &[BindMount<'_>],
    settings: &BTreeMap<String, MountMode>,
    is_nested: bool,
) -> Result<MountMode, MountError> {
    let is_used = |(target, _): &(&String, &MountMode)| group.iter().any(|bind| bind.has_target(target));
    if let Some((_, mode)) = settings.iter().find(is_used) {
        return Ok(*mode);
    }
    let writer = group.iter().find(|bind| bind.entry["read_only"] != true);
    let bind = writer.unwrap_or(&group[0]);
    let service = bind.service.to_owned();
    let host_path = bind.host_path.clone();
    let target = bind.target.clone();
    // The engine would create a missing directory, even for a read-only mount.
    let Ok(metadata) = fs::metadata(&host_path) else {
        return Ok(MountMode::Empty);
    };
    // A read-only mount does not keep a container from writing to a socket or a device.
    if !metadata.is_file() && !metadata.is_dir() {
        return Err(MountError::SpecialFile {
            service,
            host_path,
            target,
        });
    }
    if writer.is_none() && !is_nested {
        return Ok(MountMode::Share);
    }
    if metadata.is_file() || fs::read_dir(&host_path).is_ok_and(|mut entries| entries.next().is_none()) {
        return Ok(MountMode::Copy);
    }
    let mut guesses = group.iter().filter_map(BindMount::guess_mode);
    let agreed = guesses.next().filter(|first| guesses.all(|other| other == *first));
    agreed.ok_or(MountError::Ambiguous {
        service,
        host_path,
        target,
    })
}

fn has_configuration(directory: &Path) -> bool {
    let mut paths = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    paths.any(|path| {
        CONFIGURATION_EXTENSIONS
            .iter()
            .any(|it| path.extension() == Some(it.as_ref()))
    })
}

fn create_like(from: &Path, metadata: &Metadata, to: &Path, mode: MountMode) -> io::Result<()> {
    match mode {
        _ if metadata.is_dir() => fs::create_dir_all(to)?,
        _ if metadata.is_symlink() => return symlink(fs::read_link(from)?, to),
        // Sockets and devices would lead back to the original.
        _ if !metadata.is_file() => return Ok(()),
        MountMode::Empty => fs::write(to, "")?,
        MountMode::Copy | MountMode::Share => drop(fs::copy(from, to)?),
    }
    lchown(to, Some(metadata.uid()), Some(metadata.gid()))?;
    fs::set_permissions(to, metadata.permissions())
}

fn reject_foreign_containers(config: &Value) -> Result<(), MountError> {
    for (service, settings) in config["services"].as_object().into_iter().flatten() {
        for key in ["volumes_from", "network_mode", "pid", "ipc"] {
            let values = settings[key].as_array().into_iter().flatten().chain([&settings[key]]);
            if let Some(container) = values.filter_map(Value::as_str).find(|it| it.starts_with("container:")) {
                return Err(MountError::ForeignContainer {
                    service: service.clone(),
                    key,
                    container: container.to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// Returns every bind mount. Named volumes that are bound to a directory become bind mounts, and those with other
/// external storage, such as NFS, become ordinary volumes.
fn collect_bind_mounts(config: &mut Value) -> Vec<BindMount<'_>> {
    let mut directories = BTreeMap::new();
    let volumes = config.get_mut("volumes").and_then(Value::as_object_mut);
    for (name, volume) in volumes.into_iter().flatten() {
        let options = volume["driver_opts"].clone();
        let mut flags = options["o"].as_str().unwrap_or_default().split(',');
        if flags.any(|flag| flag.trim().ends_with("bind")) {
            directories.insert(name.clone(), options["device"].clone());
        }
        if let Some(volume) = volume.as_object_mut().filter(|_| options["type"] != "tmpfs") {
            volume.retain(|key, _| key != "driver" && key != "driver_opts");
        }
    }
    let mut binds = Vec::new();
    let services = config.get_mut("services").and_then(Value::as_object_mut);
    for (service, settings) in services.into_iter().flatten() {
        let entries = settings.get_mut("volumes").and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten() {
            let directory = entry["source"].as_str().and_then(|name| directories.get(name));
            if let Some(directory) = directory.filter(|_| entry["type"] == "volume") {
                let is_read_only = entry["read_only"] == true;
                *entry =
                    json!({"type": "bind", "source": directory, "target": entry["target"], "read_only": is_read_only});
            }
            if entry["type"] == "bind" {
                let host_path = PathBuf::from(unescape_dollars(&entry["source"]));
                binds.push(BindMount {
                    service,
                    host_path: resolve_path(&host_path),
                    target: unescape_dollars(&entry["target"]),
                    entry,
                });
            }
        }
    }
    binds
}

/// Resolves the links and `..` in a path whose end may not exist. The result never leads out of a directory to which it
/// is appended.
fn resolve_path(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_else(|_| "/".into());
    for part in path {
        if part == ".." {
            resolved.pop();
        } else {
            resolved.push(part);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    resolved
}

/// Compose doubles each `$` in its output, so that the output can be read as a Compose file again.
fn unescape_dollars(text: &Value) -> String {
    text.as_str().unwrap_or_default().replace("$$", "$")
}

fn escape_dollars(path: &Path) -> String {
    path.to_string_lossy().replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use tempfile::TempDir;

    use super::*;

    fn project() -> TempDir {
        let project = tempfile::tempdir().expect("a directory");
        for file in ["conf/db.conf", "n1/wal", "n2/wal", "n2/db.conf", "run.sh"] {
            let path = project.path().join(file);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, "mine").expect("written");
        }
        UnixListener::bind(project.path().join("socket")).expect("bound");
        project
    }

    /// Takes mounts as `SOURCE:TARGET[:ro]`, and describes what a container would find in each.
    fn isolate(project: &Path, mounts: &[&str], settings: &[(&str, MountMode)]) -> Result<Vec<String>, String> {
        let entries = mounts
            .iter()
            .map(|mount| match mount.split(':').collect::<Vec<_>>()[..] {
                [name @ "named", target] => json!({"type": "volume", "source": name, "target": target}),
                ref parts => {
                    let source = project.join(parts[0]);
                    json!({"type": "bind", "source": source, "target": parts[1], "read_only": parts.len() == 3})
                }
            });
        let mut config = json!({
            "services": {"db": {"volumes": entries.collect::<Vec<_>>()}},
            "volumes": {"named": {"driver_opts": {"type": "none", "o": "bind", "device": project.join("n1")}}},
        });
        let settings = settings.iter().map(|(at, mode)| ((*at).to_owned(), *mode)).collect();
        let root = project.join("private");
        let _mounts = PrivateMounts::create(&mut config, &settings, &root).map_err(|it| it.to_string())?;
        assert_eq!(config["volumes"]["named"], json!({}));
        let describe = |entry: &Value| match PathBuf::from(unescape_dollars(&entry["source"])) {
            path if !path.starts_with(&root) => "original".to_owned(),
            path if path.is_file() => fs::read_to_string(path).expect("read"),
            path => format!("{} entries", fs::read_dir(path).expect("listed").count()),
        };
        let entries = config["services"]["db"]["volumes"].as_array().expect("a list");
        Ok(entries.iter().map(describe).collect())
    }

    #[test]
    fn configuration_is_copied_and_data_starts_empty() {
        let project = project();
        for (mounts, expected) in [
            (&["conf:/etc/db", "run.sh:/run.sh"][..], &["1 entries", "mine"][..]),
            (&["n1:/var/lib/db", "n1:/backup:ro"], &["0 entries", "0 entries"]),
            (&["named:/data", "conf:/app:ro"], &["0 entries", "original"]),
            (
                &["new:/app", "newer/../../no-such-directory:/other:ro"],
                &["0 entries", "0 entries"],
            ),
            (&["n1:/data", "n1/wal:/wal:ro"], &["1 entries", "mine"]),
        ] {
            assert_eq!(isolate(project.path(), mounts, &[]).expect("valid"), expected);
        }
        assert_eq!(fs::read_dir(project.path()).expect("listed").count(), 5);
    }

    #[test]
    fn system_file_sets_mode_of_ambiguous_mounts() {
        let project = project();
        for (mount, target, mode, expected) in [
            (".:/app", "/app", MountMode::Copy, "4 entries"),
            ("n2:/data", "/data", MountMode::Empty, "0 entries"),
            ("socket:/socket:ro", "/socket", MountMode::Share, "original"),
        ] {
            let error = isolate(project.path(), &[mount], &[]).expect_err(mount);
            assert!(error.contains(&format!("`mounts.{target:?} = ")), "{error}");
            let found = isolate(project.path(), &[mount], &[(target, mode)]);
            assert_eq!(found.expect("valid"), [expected]);
        }
        let error = isolate(project.path(), &[], &[("/typo", MountMode::Copy)]).expect_err("unknown");
        assert!(error.contains("no service has a bind mount at \"/typo\""), "{error}");
    }

    #[test]
    fn rejects_containers_outside_project() {
        let check = |from| reject_foreign_containers(&json!({"services": {"reset": {"volumes_from": [from]}}}));
        assert!(check("db").is_ok());
        assert!(check("container:mine").is_err_and(|error| error.to_string().contains("remove `volumes_from`")));
    }
}
