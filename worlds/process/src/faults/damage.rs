//! Damages files of a node that is down, and repairs them if the node refuses them.
//!
//! Only files that the system checksums, or that its description names, are damaged: bits are flipped in one of them,
//! it is truncated, or an older copy takes its place.
//!
//! Then the node is started. A careful store notices and refuses to start, or exits later when
//! it reads the damaged part. At the end of the fault such a node gets back the original data and is started again.
//! Anything that it has written itself in the meantime is kept.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use sha2::{Digest as _, Sha256};
use tribunal_env::{Purpose, Stream, seeded};
use tribunal_history::{DiskEffect, Fault, FaultKind, FolderEffect, NodeId};
use tribunal_nemesis::Effect;

use crate::lifecycle::file_changes::FileChange;
use crate::lifecycle::node::Lifecycle;
use crate::lifecycle::supervisor::Supervisor;
use crate::support::error::WorldError;

/// Separates these random numbers from the schedule's.
const DAMAGE_STREAM: u64 = 2 << 32;

/// Disks fail by sectors, not by bytes.
const SECTOR_BYTES: u64 = 512;

/// Time for which a node keeps running after its files were copied.
const COPY_AGE: Duration = Duration::from_millis(300);

/// The reason why a fault damaged no file.
#[derive(Debug, thiserror::Error)]
enum DamageError {
    #[error("no file of {0} matches `damage`: {1}")]
    NoMatch(NodeId, String),
    #[error("no file of {0} has changed since it was copied")]
    Unchanged(NodeId),
    #[error("{0} damages no file")]
    OtherFault(FaultKind),
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
}

impl FileChange {
    /// Undoes the change, unless the node has modified that part of the file since.
    fn undo(&self) -> io::Result<()> {
        match self {
            Self::Flipped {
                path,
                offset,
                before,
                after,
            } => {
                let file = OpenOptions::new().read(true).write(true).open(path)?;
                let mut byte = [0];
                if file.read_at(&mut byte, *offset)? == 1 && byte == [*after] {
                    file.write_all_at(&[*before], *offset)?;
                }
                Ok(())
            }
            Self::Truncated { path, length, rest } => {
                let mut file = OpenOptions::new().append(true).open(path)?;
                if file.metadata()?.len() == *length {
                    io::copy(&mut File::open(rest)?, &mut file)?;
                }
                std::fs::remove_file(rest)
            }
            Self::Replaced { path, digest, newer } if digest_of(path)? == *digest => std::fs::rename(newer, path),
            Self::Replaced { newer, .. } => std::fs::remove_file(newer),
        }
    }
}

/// Flips `sectors` random bits in a file, but no more than it has sectors.
fn flip_bits(path: &Path, sectors: u32, rng: &mut ChaCha8Rng) -> io::Result<Vec<FileChange>> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let written = written_length(&file)?;
    let mut flipped = Vec::new();
    for _ in 0..u64::from(sectors).min(written.div_ceil(SECTOR_BYTES)) {
        let offset = rng.random_range(0..written);
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset)?;
        let [before] = byte;
        let after = before ^ 1 << rng.random_range(0..8);
        file.write_all_at(&[after], offset)?;
        flipped.push(FileChange::Flipped {
            path: path.to_owned(),
            offset,
            before,
            after,
        });
    }
    Ok(flipped)
}

/// Truncates a file to `percent` of its written length, and keeps the rest elsewhere.
fn truncate(path: &Path, percent: u32, rest: PathBuf) -> io::Result<FileChange> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    let length = written_length(&file)? * u64::from(percent.min(100)) / 100;
    file.seek(SeekFrom::Start(length))?;
    rest.parent().map(std::fs::create_dir_all).transpose()?;
    io::copy(&mut file, &mut File::create(&rest)?)?;
    file.set_len(length)?;
    Ok(FileChange::Truncated {
        path: path.to_owned(),
        length,
        rest,
    })
}

/// Copies a file; its trailing zeros take no space.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let from = File::open(from)?;
    to.parent().map(std::fs::create_dir_all).transpose()?;
    let mut to = File::create(to)?;
    to.set_permissions(from.metadata()?.permissions())?;
    to.set_len(from.metadata()?.len())?;
    io::copy(&mut (&from).take(written_length(&from)?), &mut to).map(drop)
}

/// Replaces a file by its `older` copy, and keeps it as `newer`.
fn replace_with_older_copy(path: &Path, older: &Path, newer: PathBuf) -> io::Result<FileChange> {
    let digest = digest_of(older)?;
    copy_sparse(path, &newer)?;
    std::fs::rename(older, path)?;
    let path = path.to_owned();
    Ok(FileChange::Replaced { path, digest, newer })
}

/// Returns the digest of a file without its trailing zeros.
fn digest_of(path: &Path) -> io::Result<[u8; 32]> {
    let file = File::open(path)?;
    let mut rest = (&file).take(written_length(&file)?);
    let mut block = vec![0; 1 << 16];
    let mut digest = Sha256::new();
    while let length @ 1.. = rest.read(&mut block)? {
        digest.update(&block[..length]);
    }
    Ok(digest.finalize().into())
}

/// Returns the length of a file without trailing zeros: many stores reserve space before they write.
fn written_length(file: &File) -> io::Result<u64> {
    let mut end = file.metadata()?.len();
    let mut block = vec![0; 1 << 16];
    let zeros = block.clone();
    while end > 0 {
        let start = end.saturating_sub(block.len() as u64);
        let block = &mut block[..usize::try_from(end - start).unwrap_or(0)];
        file.read_exact_at(block, start)?;
        // Comparing whole blocks is many times faster than searching them.
        if *block != zeros[..block.len()]
            && let Some(last) = block.iter().rposition(|byte| *byte != 0)
        {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Returns the non-empty files in `data` that match one of the patterns, in order.
fn matching_files(data: &Path, patterns: &[String]) -> Vec<PathBuf> {
    // A link in the data directory may lead to the user's own files.
    let inside = data.canonicalize().unwrap_or_else(|_| data.to_owned());
    let data = glob::Pattern::escape(&data.display().to_string());
    let found = patterns
        .iter()
        .filter_map(|pattern| glob::glob(&format!("{data}/{pattern}")).ok());
    let holds_something = |path: &PathBuf| {
        let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
        is_file
            && path.canonicalize().is_ok_and(|path| path.starts_with(&inside))
            && File::open(path)
                .and_then(|file| written_length(&file))
                .is_ok_and(|written| written > 0)
    };
    let mut files: Vec<PathBuf> = found.flatten().flatten().filter(holds_something).collect();
    files.sort();
    files.dedup();
    files
}

/// Returns whether a fault damages files.
pub(super) fn is_damage_fault(fault: &Fault) -> bool {
    [FaultKind::BitRot, FaultKind::CutFile, FaultKind::OldFiles].contains(&fault.kind())
}

/// Copies the files of running nodes, and waits for the nodes to write more.
pub(super) async fn copy_files(supervisor: &Supervisor, nodes: &[NodeId]) -> Result<(), WorldError> {
    for &node in nodes {
        for path in matching_files(
            &supervisor.layout.data_dir(node),
            &supervisor.layout.config.system.files_to_damage(),
        ) {
            match copy_sparse(&path, &older_copy_path(supervisor, node, &path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                copied => copied.map_err(WorldError::file_error_mapper("copy", path))?,
            }
        }
        tokio::time::sleep(COPY_AGE).await;
    }
    Ok(())
}

fn older_copy_path(supervisor: &Supervisor, node: NodeId, path: &Path) -> PathBuf {
    let name = Sha256::digest(path.as_os_str().as_encoded_bytes());
    supervisor.layout.backup_dir(node).join(hex::encode(name))
}

/// Damages files of a node that is down.
pub(super) fn damage_node_files(supervisor: &Supervisor, node: NodeId, fault: &Fault) {
    let result = damage_file(supervisor, node, fault);
    let mut table = supervisor.lock();
    let damage = table.node(node).damage.get_or_insert_default();
    damage.last_effect = Some(match result {
        Ok((changes, description)) => {
            damage.changes.extend(changes);
            Effect::Proved(description)
        }
        Err(error) => Effect::NotYet(error.to_string()),
    });
}

/// Damages one file, and returns the changes with their description.
fn damage_file(supervisor: &Supervisor, node: NodeId, fault: &Fault) -> Result<(Vec<FileChange>, String), DamageError> {
    let patterns = supervisor.layout.config.system.files_to_damage();
    let data = supervisor.layout.data_dir(node);
    let mut files = matching_files(&data, &patterns);
    let number = supervisor.lock().node(node).incarnation.0;
    let stream = Stream {
        purpose: Purpose::Nemesis,
        a: node.0.into(),
        b: DAMAGE_STREAM,
    };
    let rng = &mut seeded(supervisor.layout.config.seed, number, stream);
    if files.is_empty() {
        return Err(DamageError::NoMatch(node, patterns.join(", ")));
    }
    if fault.kind() == FaultKind::OldFiles {
        let has_changed =
            |path: &Path| io::Result::Ok(digest_of(&older_copy_path(supervisor, node, path))? != digest_of(path)?);
        files.retain(|path| has_changed(path).unwrap_or(false));
        if files.is_empty() {
            return Err(DamageError::Unchanged(node));
        }
    }
    let original = supervisor.layout.backup_dir(node).join(format!("original-{number}"));
    let path = &files[rng.random_range(0..files.len())];
    let name = path.trim_prefix(&data).display();
    let done = match fault {
        Fault::Folder {
            effect: FolderEffect::Cut { percent, .. },
            ..
        } => truncate(path, *percent, original)
            .map(|change| (vec![change], format!("{node}: {name} was cut to {percent} %"))),
        Fault::Folder { .. } => replace_with_older_copy(path, &older_copy_path(supervisor, node, path), original)
            .map(|change| (vec![change], format!("{node}: {name} was replaced by an older copy"))),
        Fault::Disk {
            effect: DiskEffect::BitRot { sectors },
            ..
        } => flip_bits(path, *sectors, rng).map(|flipped| {
            let what = format!("{node}: bits flipped in {name}: {}", flipped.len());
            (flipped, what)
        }),
        _ => return Err(DamageError::OtherFault(fault.kind())),
    };
    done.map_err(|error| DamageError::Io(path.clone(), error))
}

/// Returns whether files of these nodes were damaged.
pub(super) fn observed_effect(supervisor: &Supervisor, nodes: &[NodeId]) -> Effect {
    let mut table = supervisor.lock();
    let mut proofs = Vec::new();
    for &node in nodes {
        match table
            .node(node)
            .damage
            .as_ref()
            .and_then(|damage| damage.last_effect.clone())
        {
            Some(Effect::Proved(proof)) => proofs.push(proof),
            Some(not_yet) => return not_yet,
            None => return Effect::NotYet(format!("no file of {node} was damaged")),
        }
    }
    Effect::Proved(proofs.join("; "))
}

/// Restores the files of those `nodes` that refuse their damaged ones, and starts them again.
pub(super) async fn repair_and_restart(supervisor: &Supervisor, nodes: &[NodeId]) -> Result<(), WorldError> {
    let mut damaged = nodes.to_vec();
    damaged.retain(|node| supervisor.lock().node(*node).damage.is_some());
    supervisor.wait_for_slow_starts(&damaged).await;
    for &node in &damaged {
        supervisor.wait_until_serving(node).await;
        if supervisor
            .lock_and_reap()
            .node(node)
            .process()
            .is_some_and(|process| process.is_ready)
        {
            // Etcd and the bundled store read their logs at the start. If they accept a shorter one, they go on
            // from there, and its old end would be new damage.
            if let (None, Some(damage)) = (
                supervisor.layout.system_file(),
                &mut supervisor.lock().node(node).damage,
            ) {
                damage
                    .changes
                    .retain(|change| matches!(change, FileChange::Flipped { .. }));
            }
            continue;
        }
        supervisor.kill(&[node]).await?;
        let mut table = supervisor.lock();
        let damage = table.node(node).damage.take().unwrap_or_default();
        for change in damage.changes.iter().rev() {
            match change.undo() {
                // The node has deleted the file.
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(WorldError::file_error_mapper(
                        "repair",
                        supervisor.layout.data_dir(node),
                    )(error));
                }
                _ => {}
            }
        }
        // A node whose member was removed meanwhile stays down.
        if supervisor.layout.membership.member(node).is_some()
            && matches!(table.node(node).lifecycle, Lifecycle::Down { .. })
        {
            supervisor.start(&mut table, node)?;
        }
    }
    supervisor.wait_for_slow_starts(&damaged).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rng() -> ChaCha8Rng {
        let stream = Stream {
            purpose: Purpose::Test,
            a: 0,
            b: 0,
        };
        seeded(1, 0, stream)
    }

    fn undo_all(changes: &[FileChange]) {
        for change in changes.iter().rev() {
            change.undo().expect("undone");
        }
    }

    #[test]
    fn damage_is_undone_byte_for_byte() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        let mut text: Vec<u8> = (0..5_000_u32).map(|number| (number % 250) as u8 + 1).collect();
        // Reserved, but not written yet.
        text.resize(200_000, 0);
        std::fs::write(&path, &text).expect("written");

        let flipped = flip_bits(&path, 4, &mut rng()).expect("damaged");
        let damaged = std::fs::read(&path).expect("read");
        assert_eq!(flipped.len(), 4);
        assert!(damaged != text && damaged[5_000..] == text[5_000..]);
        undo_all(&flipped);
        assert!(std::fs::read(&path).expect("read") == text);

        let change = truncate(&path, 50, folder.path().join("rest")).expect("cut");
        assert!(std::fs::read(&path).expect("read") == text[..2_500]);
        undo_all(&[change]);
        assert!(std::fs::read(&path).expect("read") == text);

        let older = folder.path().join("copies/log");
        copy_sparse(&path, &older).expect("copied");
        std::fs::write(&path, "newer").expect("written");
        let change = replace_with_older_copy(&path, &older, folder.path().join("newer")).expect("replaced");
        assert!(std::fs::read(&path).expect("read") == text);
        undo_all(&[change]);
        assert_eq!(std::fs::read(&path).expect("read"), b"newer");
    }

    #[test]
    fn undo_keeps_writes_made_after_damage() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("log");
        std::fs::write(&path, "old").expect("written");
        let mut changes = vec![truncate(&path, 0, folder.path().join("rest")).expect("cut")];
        std::fs::write(&path, "new").expect("written");
        undo_all(&changes);
        changes = flip_bits(&path, 1, &mut rng()).expect("damaged");
        std::fs::write(&path, "").expect("written");
        undo_all(&changes);
        assert_eq!(std::fs::read(&path).expect("read"), b"");
    }

    #[test]
    fn damages_only_matching_nonempty_files() {
        let folder = tempfile::tempdir().expect("a folder");
        let data = folder.path().join("[data]");
        std::fs::create_dir_all(data.join("a/b")).expect("made");
        for (name, text) in [
            ("a/1.log", "x"),
            ("a/b/2.log", "x"),
            ("a/0.log", "\0\0"),
            ("a/note", "x"),
        ] {
            std::fs::write(data.join(name), text).expect("written");
        }
        std::fs::write(folder.path().join("mine"), "x").expect("written");
        std::os::unix::fs::symlink("..", data.join("outside")).expect("linked");
        assert!(matching_files(&data, &["outside/mine".to_owned()]).is_empty());
        std::fs::remove_file(data.join("outside")).expect("removed");
        let found = |pattern: &str| matching_files(&data, &[pattern.to_owned()]);
        assert_eq!(found("a/*.log"), [data.join("a/1.log")]);
        assert_eq!(found("**/*.log"), [data.join("a/1.log"), data.join("a/b/2.log")]);
    }
}
