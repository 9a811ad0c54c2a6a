//! A gate that keeps a disk from making anything new durable, and reports what the program does meanwhile.
//!
//! A sync covers everything that was written before its end, so the gate is at that end. It lets a sync pass that
//! cannot cover anything new. Holding that one would hide a program that syncs the wrong file. It would also hide one that does
//! not wait for its syncs, because the kernel locks a file during its sync, which blocks the next write.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{io, thread};

use fuser::INodeNo;
use serde::{Deserialize, Serialize};

use crate::control::{Control, WatchedFile};

const REQUEST: &str = "sync-gate.json";
const ACTIVITY: &str = "sync-activity.json";

const RELEASE_INTERVAL: Duration = Duration::from_millis(5);

/// A request to watch the syncs of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncGate {
    /// A number that no other gate of this disk has had.
    pub id: u32,
    /// True if the syncs wait.
    pub is_closed: bool,
}

/// What a program has done since its disk installed a gate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskProgress {
    /// It has changed no file.
    #[default]
    Unchanged,
    /// It has changed a file.
    Written,
    /// A sync has reached the gate after that change.
    SyncReached,
}

/// A disk's report on a gate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SyncActivity {
    gate: Option<SyncGate>,
    /// The progress since the gate was installed.
    pub progress: DiskProgress,
    /// True if the program has synced anything since its start.
    pub has_ever_synced: bool,
}

impl Control {
    /// Replaces or removes the gate. It is in place once [`Control::sync_activity`] returns a report.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_sync_gate(&self, gate: Option<SyncGate>) -> io::Result<()> {
        self.write(REQUEST, &gate)
    }

    /// Returns `None` until the disk has installed the gate with this ID.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn sync_activity(&self, id: u32) -> io::Result<Option<SyncActivity>> {
        let activity: SyncActivity = self.read(ACTIVITY)?;
        Ok(activity.gate.is_some_and(|gate| gate.id == id).then_some(activity))
    }
}

/// The disk's side of the gate.
#[derive(Debug)]
pub(crate) struct Gatekeeper {
    control: Control,
    request: WatchedFile<Option<SyncGate>>,
    activity: SyncActivity,
    /// The files that have changed since the gate was installed. `None` stands for a change that any sync makes durable.
    changed: BTreeSet<Option<u64>>,
}

impl Gatekeeper {
    pub(crate) fn new(control: Control) -> Self {
        Self {
            request: WatchedFile::new(&control, REQUEST),
            activity: SyncActivity::default(),
            changed: BTreeSet::new(),
            control,
        }
    }

    pub(crate) fn serve_request(&mut self) {
        let gate = self.request.get().copied().flatten();
        if gate != self.activity.gate {
            self.changed.clear();
            self.publish(SyncActivity {
                gate,
                progress: DiskProgress::Unchanged,
                ..self.activity
            });
        }
    }

    /// The file may return under another number.
    pub(crate) fn note_forgotten(&mut self, file: INodeNo) {
        if self.changed.remove(&Some(file.0)) {
            self.note_change(None);
        }
    }

    /// Notes a change of the contents of a file, or else of a name.
    pub(crate) fn note_change(&mut self, file: Option<INodeNo>) {
        if self.activity.gate.is_none() {
            return;
        }
        self.changed.insert(file.map(|file| file.0));
        let progress = self.activity.progress.max(DiskProgress::Written);
        self.publish(SyncActivity {
            progress,
            ..self.activity
        });
    }

    /// Returns the wait of a sync that must not complete now. Ask again after it, since another gate may have closed.
    pub(crate) fn admit_sync(&mut self, file: INodeNo) -> Result<(), impl FnOnce() + use<>> {
        if self.activity.gate.is_some() {
            self.serve_request();
        }
        let has_changes = self.changed.contains(&Some(file.0)) || self.changed.contains(&None);
        let progress = if has_changes {
            DiskProgress::SyncReached
        } else {
            self.activity.progress
        };
        self.publish(SyncActivity {
            progress,
            has_ever_synced: true,
            ..self.activity
        });

        // A program that is being killed cannot exit before it has its response.
        let gate = self.activity.gate;
        if !has_changes || !gate.is_some_and(|gate| gate.is_closed) || self.control.is_killed() {
            return Ok(());
        }

        // The wait ends with the disk's process at the latest. A time limit could let a correct program be accused.
        let control = self.control.clone();
        Err(move || {
            let mut request = WatchedFile::new(&control, REQUEST);
            while request.get() == Some(&gate) && !control.is_killed() {
                thread::sleep(RELEASE_INTERVAL);
            }
        })
    }

    fn publish(&mut self, activity: SyncActivity) {
        if activity != self.activity && activity.gate.is_some() {
            self.control.write_or_fail_disk(ACTIVITY, &activity);
        }
        self.activity = activity;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_gate_holds_every_sync_that_covers_a_change() {
        let [log, other] = [2, 3].map(INodeNo);
        let dir = tempfile::tempdir().expect("a directory");
        let control = Control::new(dir.path());
        let mut disk = Gatekeeper::new(control.clone());
        let set = |id, is_closed| {
            control
                .set_sync_gate(Some(SyncGate { id, is_closed }))
                .expect("written")
        };
        let progress = |id| {
            control
                .sync_activity(id)
                .expect("readable")
                .map(|activity| activity.progress)
        };

        disk.note_change(Some(log));
        set(1, true);
        assert_eq!(progress(1), None);
        disk.serve_request();
        assert!(disk.admit_sync(log).is_ok());
        assert_eq!(progress(1), Some(DiskProgress::Unchanged));

        disk.note_change(Some(log));
        assert_eq!(progress(1), Some(DiskProgress::Written));
        let wait = disk.admit_sync(log).expect_err("held");
        assert!(disk.admit_sync(log).is_err() && disk.admit_sync(other).is_ok());
        disk.note_change(None);
        assert!(disk.admit_sync(other).is_err());
        assert_eq!(progress(1), Some(DiskProgress::SyncReached));

        set(2, false);
        wait();
        disk.serve_request();
        disk.note_change(Some(log));
        assert!(disk.admit_sync(log).is_ok());
        assert_eq!([1, 2].map(progress), [None, Some(DiskProgress::SyncReached)]);
    }
}
