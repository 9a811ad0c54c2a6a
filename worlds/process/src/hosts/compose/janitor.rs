//! Removes the containers, networks and volumes of a run.
//!
//! An engine keeps them when Tribunal dies, and a paused container stays paused. So each run has a janitor: a process
//! that outlives Tribunal, and removes everything with the run's label when its standard input closes. If the janitor
//! is killed too, the next run or `doctor` finds the label of a process that no longer exists.
//! A marker in the cache directory tells `doctor` which engine to look at; it contacts no other.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use super::engine::Engine;
use super::error::{ComposeError, EngineError};
use crate::support::children::Process;
use crate::system::file::compose::EngineKind;
use crate::system::versions::Versions;

/// The label of everything that a run creates. Its value is an [`ClusterOwner`].
pub(super) const LABEL: &str = "tribunal.owner";

/// Maximum number of passes. A command that was interrupted may still create something during the first.
const PASSES_MAX: usize = 3;

/// The kinds of object in the order of their removal, each with the flags that list and remove them.
const KINDS: [(&str, &str, &[&str]); 3] = [
    ("container", "-aq", &["--force", "--volumes"]),
    ("network", "-q", &[]),
    ("volume", "-q", &[]),
];

/// Identifies one cluster of one process on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClusterOwner {
    boot: String,
    pid_namespace: u64,
    process: Process,
    cluster: u32,
}

impl ClusterOwner {
    /// Returns a new owner in this process.
    pub(super) fn current() -> Result<Self, ComposeError> {
        Self::from_proc().map_err(ComposeError::io("identify this process"))
    }

    fn from_proc() -> io::Result<Self> {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        Ok(Self {
            boot: fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned(),
            pid_namespace: fs::metadata("/proc/self/ns/pid")?.ino(),
            process: Process::with_pid(std::process::id())?,
            cluster: CLUSTERS.fetch_add(1, Ordering::Relaxed),
        })
    }

    fn parse(label: &str) -> Option<Self> {
        let [boot, pid_namespace, pid, started_ticks, cluster] = label.split('_').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            boot: boot.to_owned(),
            pid_namespace: pid_namespace.parse().ok()?,
            process: Process {
                pid: pid.parse().ok()?,
                started_ticks: started_ticks.parse().ok()?,
            },
            cluster: cluster.parse().ok()?,
        })
    }

    /// Returns the name of its Compose project.
    pub(super) fn project_name(&self) -> String {
        let Process { pid, started_ticks } = self.process;
        format!("tribunal-{pid}-{started_ticks}-{}", self.cluster)
    }

    /// Returns true if `observer` can tell that its process has exited. It cannot look into another PID namespace.
    fn is_gone(&self, observer: &Self) -> bool {
        self.boot != observer.boot || self.pid_namespace == observer.pid_namespace && !self.process.is_alive()
    }
}

impl fmt::Display for ClusterOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Process { pid, started_ticks } = self.process;
        write!(
            f,
            "{}_{}_{pid}_{started_ticks}_{}",
            self.boot, self.pid_namespace, self.cluster
        )
    }
}

/// A running janitor. Dropping it removes the owner's objects, and waits for that.
#[derive(Debug)]
pub(super) struct Janitor(Child);

impl Janitor {
    pub(super) fn start(engine: &Engine, owner: &ClusterOwner) -> Result<Self, ComposeError> {
        if let Some(marker) = marker_path(engine.kind, &owner.to_string()) {
            // Without it, the next run still finds the label.
            let _ = marker.parent().map(fs::create_dir_all).map(|_| fs::write(marker, ""));
        }
        let mut command = Command::new(&engine.helper);
        command.arg0("tribunal").arg("__janitor").arg(engine.kind.program());
        command.arg(owner.to_string()).process_group(0);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        child.map(Self).map_err(ComposeError::io("start the cleanup process"))
    }
}

impl Drop for Janitor {
    fn drop(&mut self) {
        // This closes its input first. Each of its commands has a timeout, and it prints its own errors.
        let _ = self.0.wait();
    }
}

/// Runs the janitor: waits until standard input closes, and then removes the objects of `owner` from `engine`.
///
/// # Errors
/// Returns an error if something is left.
pub fn serve_janitor(engine: &str, owner: &str, helper: &Path) -> Result<(), String> {
    let kind = EngineKind::ALL.iter().find(|kind| kind.program() == engine);
    let engine = Engine::new(*kind.ok_or("unknown engine")?, helper);
    // An error on the pipe also means that Tribunal is gone.
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    remove_owned_objects(&engine, owner).map_err(|error| error.to_string())
}

/// Returns the file that exists while an engine may have objects of an owner.
fn marker_path(engine: EngineKind, owner: &str) -> Option<PathBuf> {
    let cache = Versions::of_user().directory()?.to_owned();
    Some(cache.join("containers").join(engine.program()).join(owner))
}

fn list_labeled_objects(engine: &Engine, (kind, flags): (&str, &str), label: &str) -> Result<String, EngineError> {
    engine.run(&[kind, "ls", flags, "--filter", &format!("label={label}")])
}

fn remove_owned_objects(engine: &Engine, owner: &str) -> Result<(), EngineError> {
    let mut result = Ok(());
    for pass in 0..PASSES_MAX {
        result = Ok(());
        let mut is_clean = true;
        for (kind, flags, options) in KINDS {
            let ids = list_labeled_objects(engine, (kind, flags), &format!("{LABEL}={owner}"))?;
            let ids: Vec<&str> = ids.lines().collect();
            if ids.is_empty() {
                continue;
            }
            is_clean = false;
            // Podman would otherwise give each container ten seconds to stop. Podman 3 rejects the flag.
            let at_once: &[&str] = match (engine.kind, kind) {
                (EngineKind::Podman, "container") if pass == 0 => &["--time", "0"],
                _ => &[],
            };
            result = result.and(engine.run(&[&[kind, "rm"], options, at_once, &ids].concat()).map(drop));
        }
        if is_clean {
            // A stale marker only makes `doctor` look at the engine once more.
            let _ = marker_path(engine.kind, owner).map(fs::remove_file);
            break;
        }
    }
    result
}

/// Removes the objects of runs whose process has exited, and returns the number of these runs.
pub(super) fn remove_abandoned(engine: &Engine) -> Result<usize, ComposeError> {
    let observer = ClusterOwner::current()?;
    let mut labels = owners_with_marker(engine.kind);
    for (kind, flags, _) in KINDS {
        let ids = list_labeled_objects(engine, (kind, flags), LABEL)?;
        let field = if kind == "container" {
            ".Config.Labels"
        } else {
            ".Labels"
        };
        let format = format!("{{{{index {field} \"{LABEL}\"}}}}");
        let inspect = [kind, "inspect", "--format", &format].into_iter().chain(ids.lines());
        // Another run may remove its objects meanwhile. Ours are then found next time.
        if let Some(Ok(found)) = (!ids.is_empty()).then(|| engine.run(&inspect.collect::<Vec<_>>())) {
            labels.extend(found.lines().map(str::to_owned));
        }
    }
    labels.retain(|label| ClusterOwner::parse(label).is_some_and(|owner| owner.is_gone(&observer)));
    labels
        .iter()
        .try_for_each(|label| remove_owned_objects(engine, label))?;
    Ok(labels.len())
}

/// Returns the owners that have a marker.
fn owners_with_marker(engine: EngineKind) -> BTreeSet<String> {
    let entries = marker_path(engine, "").and_then(|directory| fs::read_dir(directory).ok());
    let entries = entries.into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

/// Removes what killed runs have left in an engine, and returns the number of these runs.
///
/// # Errors
/// Returns the reason if there are such runs and the engine is not available, or does not remove something.
pub fn remove_leftovers(kind: EngineKind, helper: &Path) -> Result<usize, String> {
    let observer = ClusterOwner::current().map_err(|error| error.to_string())?;
    if !owners_with_marker(kind)
        .iter()
        .filter_map(|label| ClusterOwner::parse(label))
        .any(|owner| owner.is_gone(&observer))
    {
        return Ok(0);
    }
    let engine = Engine::new(kind, helper);
    engine.check_available().map_err(|error| error.to_string())?;
    remove_abandoned(&engine).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_is_gone_only_after_confirmed_exit() {
        let own = ClusterOwner::current().expect("we run");
        assert_eq!(ClusterOwner::parse(&own.to_string()), Some(own.clone()));
        assert_eq!(ClusterOwner::parse("somebody else"), None);
        let changed = |change: fn(&mut ClusterOwner)| {
            let mut other = own.clone();
            change(&mut other);
            other.is_gone(&own)
        };
        assert!(!changed(|other| other.cluster += 1));
        assert!(changed(|other| other.process.started_ticks += 1));
        assert!(changed(|other| other.boot.clear()));
        assert!(!changed(|other| (other.pid_namespace, other.process.pid) = (0, 0)));
    }
}
