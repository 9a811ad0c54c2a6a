//! Changes to a node's data directory while the node is down, as an operator might make them.
//!
//! The node is killed but its machine keeps running, so that everything it wrote is still there until it is changed.
//! Then the node is started again. It may refuse to start, and is replaced as a lost member; or it starts, and must
//! keep all of its guarantees.

use std::time::Duration;

use tribunal_history::{FolderEffect, FolderPart, MemberId, NodeId};
use tribunal_nemesis::Effect;
use tribunal_simulation::{Crash, DiskImage};

use super::SimTarget;

/// Age at which a copy is replaced by a newer one; in a run of a minute it stands for yesterday's backup.
const COPY_AGE: Duration = Duration::from_secs(4);

/// A copy of a node's disk.
pub(super) struct DiskCopy {
    /// The member that wrote the data.
    member: MemberId,
    made: Duration,
    image: DiskImage,
}

impl SimTarget {
    /// Kills nodes, modifies their directories, and starts them again.
    pub(super) fn modify_directories(&mut self, effect: FolderEffect, nodes: &[NodeId]) {
        for &node in nodes {
            // Its machine may have lost the last records of how far the log was durable. A start writes them again, and
            // until then the store cannot notice that its log was removed.
            let is_ready = !self.lifecycles.unready_nodes().contains(&node);
            let why = "its process was killed, and its data directory was modified";
            if !is_ready || !self.lifecycles.crash(node, Crash::PROCESS, why) {
                self.set_last_effect(Effect::NotYet(format!("{node} was down or still starting")));
                continue;
            }
            let mut image = self.simulator.seen_image(node);
            let member = self.membership.member(node);
            let copy = self.copies.get(&node).filter(|copy| Some(copy.member) == member);
            match modify_directory(&mut image, effect, copy.map(|copy| &copy.image)) {
                Ok(what) => {
                    self.audit.set_aside(node);
                    self.simulator.replace_disk(node, image);
                    self.lifecycles.mark_damaged(node);
                    self.set_last_effect(Effect::Proved(format!("{node}: {what}")));
                }
                Err(why) => self.set_last_effect(Effect::NotYet(format!("{node}: {why}"))),
            }
            self.lifecycles.restart(node);
        }
    }

    /// Copies the disks of all members from time to time, as older states to restore.
    pub(super) fn copy_disks(&mut self) {
        let now = self.simulator.now();
        for (node, member) in self.membership.members() {
            let is_fresh = |copy: &DiskCopy| copy.member == member && now < copy.made + COPY_AGE;
            if !self.copies.get(&node).is_some_and(is_fresh) {
                let image = self.simulator.seen_image(node);
                let made = now;
                self.copies.insert(node, DiskCopy { member, made, image });
            }
        }
    }
}

/// The reason why a data directory could not be modified.
#[derive(Debug, thiserror::Error)]
enum ModifyError {
    #[error("there is no older copy")]
    NoOlderCopy,
    #[error("it has no {}", .0.name())]
    MissingPart(FolderPart),
}

/// Modifies the directory. Returns a description of the change, or the reason why there was none.
fn modify_directory(
    image: &mut DiskImage,
    effect: FolderEffect,
    copy: Option<&DiskImage>,
) -> Result<String, ModifyError> {
    let files = |image: &DiskImage, part: FolderPart| -> Vec<String> {
        let start = match part {
            FolderPart::Log => "wal/",
            FolderPart::Snapshot => "snap/",
            FolderPart::Identity => "member/",
        };
        let paths = image.paths().filter(|path| path.starts_with(start));
        paths.map(str::to_owned).collect()
    };
    match effect {
        FolderEffect::Wiped => {
            *image = DiskImage::default();
            Ok("its data directory is empty".to_owned())
        }
        FolderEffect::Deleted { part } => {
            let gone = files(image, part);
            gone.iter().for_each(|path| image.remove(path));
            describe_change(&gone, "deleted", part)
        }
        FolderEffect::Cut { part, percent } => {
            let last: Vec<String> = files(image, part).pop().into_iter().collect();
            for path in &last {
                let length = image.written(path).unwrap_or_default();
                image.cut(path, length * u64::from(percent.min(100)) / 100);
            }
            describe_change(&last, "truncated", part)
        }
        FolderEffect::Restored { part } => {
            let copy = copy.ok_or(ModifyError::NoOlderCopy)?;
            let gone = files(image, part);
            gone.iter().for_each(|path| image.remove(path));
            let old = files(copy, part);
            old.iter().for_each(|path| image.copy(path, copy));
            describe_change(&old, "replaced by older copies", part)
        }
    }
}

fn describe_change(files: &[String], what: &str, part: FolderPart) -> Result<String, ModifyError> {
    if files.is_empty() {
        return Err(ModifyError::MissingPart(part));
    }
    Ok(format!("{} {what}", files.join(" and ")))
}
