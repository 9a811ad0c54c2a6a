//! Simulated disks, at the level of bytes.
//!
//! A node sees its writes at once, but they are durable only after a sync; before that, a power loss may leave nothing,
//! a part, or single sectors of them. The same holds for names. The durable side can be read at any moment
//! ([`World::durable_image`](crate::World::durable_image)), so that an acknowledgement can be checked at the instant at
//! which it is given.

mod content;
mod durable;
mod image;
mod power;
mod read_buffer;
mod settings;
mod state;
mod world;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tribunal_env::{Disk, DiskFile, OpenMode};

use crate::executor::trace::Kind;
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::runtime::sleep_in_true_time;
use state::SyncOutcome;

pub use durable::DurableView;
pub use image::DiskImage;
pub use settings::{DiskCounters, DiskSettings, UnsyncedWeights};
pub(crate) use state::DiskState;

/// The disk of a host, in one incarnation.
#[derive(Clone)]
pub struct SimDisk {
    pub(crate) kernel: Arc<Kernel>,
    pub(crate) owner: HostIncarnation,
}

/// An open file.
pub struct SimFile {
    disk: SimDisk,
    inode: u64,
    is_writable: bool,
}

impl Kernel {
    pub(crate) fn with_disk<R>(&self, host: Host, act: impl FnOnce(&mut DiskState) -> R) -> R {
        let mut disks = lock(&self.disks);
        act(disks.entry(host).or_insert_with(|| DiskState::new(self.seed, host)))
    }

    /// Closes all files of a host whose process has ended.
    pub(crate) fn close_files(&self, host: Host) {
        self.with_disk(host, DiskState::close_all);
    }

    /// Applies a power loss to the disk of a host.
    pub(crate) fn lose_power(&self, host: Host) {
        let before = self.with_disk(host, |disk| {
            disk.lose_power();
            disk.counters
        });
        self.trace(Kind::Disk, host.number(), before.torn_writes, b"power lost");
    }
}

impl SimDisk {
    fn access_if_alive<R>(&self, act: impl FnOnce(&mut DiskState) -> io::Result<R>) -> io::Result<R> {
        if !self.kernel.state().is_alive(self.owner) {
            self.kernel.report_action_after_crash(self.owner, "use its disk");
            return Err(io::Error::other("the machine is off"));
        }
        self.kernel.with_disk(self.owner.host, act)
    }

    fn trace(&self, number: u64, data: &[u8]) {
        self.kernel.trace(Kind::Disk, self.owner.host.number(), number, data);
    }

    /// Waits for the device, in true time.
    async fn wait_for_device(&self, nanos: u64) {
        if nanos > 0 {
            sleep_in_true_time(&self.kernel, Duration::from_nanos(nanos)).await;
        }
    }

    async fn write_after_delay<R>(&self, act: impl FnOnce(&mut DiskState) -> io::Result<R>) -> io::Result<R> {
        let delay = self.access_if_alive(|disk| Ok(disk.draw_write_delay()))?;
        self.wait_for_device(delay).await;
        self.access_if_alive(act)
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    async fn open(&self, path: &str, mode: OpenMode) -> io::Result<SimFile> {
        let inode = self.write_after_delay(|disk| disk.open(path, mode)).await?;
        self.trace(inode, path.as_bytes());
        Ok(SimFile {
            disk: self.clone(),
            inode,
            is_writable: mode != OpenMode::Read,
        })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.trace(0, from.as_bytes());
        self.trace(0, to.as_bytes());
        self.write_after_delay(|disk| disk.rename(from, to)).await
    }

    async fn remove(&self, path: &str) -> io::Result<()> {
        self.trace(0, path.as_bytes());
        self.write_after_delay(|disk| disk.remove(path)).await
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        self.write_after_delay(|disk| disk.create_dir(path)).await
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.access_if_alive(|disk| disk.list(folder))
    }

    async fn sync_dir(&self, folder: &str) -> io::Result<()> {
        let (upto, (delay, end)) = self.access_if_alive(|disk| Ok((disk.renames_made, disk.draw_sync())))?;
        self.wait_for_device(delay).await;
        self.trace(0, sync_outcome_name(end));
        self.access_if_alive(|disk| disk.complete_directory_sync(folder, upto, end))
    }
}

impl DiskFile for SimFile {
    async fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let delay = self.disk.access_if_alive(|disk| Ok(disk.draw_read_delay()))?;
        self.disk.wait_for_device(delay).await;
        self.disk.access_if_alive(|disk| disk.read(self.inode, offset, length))
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        self.ensure_writable()?;
        self.disk.trace(offset, &bytes);
        self.disk
            .write_after_delay(|disk| disk.write(self.inode, offset, &bytes))
            .await
    }

    async fn sync_data(&self) -> io::Result<()> {
        let (upto, (delay, end)) = self
            .disk
            .access_if_alive(|disk| Ok((disk.inode(self.inode)?.changes_made, disk.draw_sync())))?;
        self.disk.wait_for_device(delay).await;
        self.disk.trace(self.inode, sync_outcome_name(end));
        self.disk
            .access_if_alive(|disk| disk.complete_sync(self.inode, upto, end))
    }

    async fn set_len(&self, length: u64) -> io::Result<()> {
        self.ensure_writable()?;
        self.disk.trace(length, b"set length");
        self.disk
            .write_after_delay(|disk| disk.set_len(self.inode, length))
            .await
    }

    async fn len(&self) -> io::Result<u64> {
        self.disk.access_if_alive(|disk| Ok(disk.inode(self.inode)?.seen.len()))
    }
}

impl SimFile {
    fn ensure_writable(&self) -> io::Result<()> {
        if self.is_writable {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "the file is open for reading only",
        ))
    }
}

impl Drop for SimFile {
    /// Counts open files, so that a removed one frees its memory; the disk does not change.
    fn drop(&mut self) {
        let state = self.disk.kernel.state();
        let is_alive = state.is_alive(self.disk.owner);
        drop(state);
        if is_alive {
            self.disk
                .kernel
                .with_disk(self.disk.owner.host, |disk| disk.close(self.inode));
        }
    }
}

fn sync_outcome_name(end: SyncOutcome) -> &'static [u8] {
    match end {
        SyncOutcome::Done => b"synced",
        SyncOutcome::Lied => b"sync lied",
        SyncOutcome::Failed => b"sync failed",
    }
}
