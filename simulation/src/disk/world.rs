//! Control of disks by the harness.

use tribunal_history::NodeId;

use super::content::SECTOR;
use super::durable::DurableView;
use super::image::DiskImage;
use super::settings::{DiskCounters, DiskSettings};
use super::state::{DiskState, RngStream};
use crate::executor::trace::Kind;
use crate::host::Host;
use crate::random::random_below;
use crate::world::World;

impl World {
    /// Returns the settings of a node's disk.
    pub fn disk(&self, node: NodeId) -> DiskSettings {
        self.with_disk(node, |disk| disk.settings)
    }

    /// Changes the settings of a node's disk. A sync that is in progress keeps its duration and outcome.
    pub fn set_disk(&self, node: NodeId, settings: DiskSettings) {
        self.with_disk(node, |disk| disk.settings = settings);
    }

    /// Returns the counters of a node's disk.
    pub fn disk_counters(&self, node: NodeId) -> DiskCounters {
        self.with_disk(node, |disk| disk.counters)
    }

    /// Returns the content that a node's disk would have after a power loss without any surviving unsynced data.
    pub fn durable_image(&self, node: NodeId) -> DiskImage {
        self.with_disk(node, |disk| disk.durable_image())
    }

    /// Passes the durable side of a node's disk to `read`, without copying it. The content is that of
    /// [`World::durable_image`].
    pub fn with_durable<R>(&self, node: NodeId, read: impl FnOnce(&DurableView<'_>) -> R) -> R {
        self.with_disk(node, |disk| read(&DurableView::new(disk)))
    }

    /// Returns the content of a disk as its node sees it, including unsynced writes.
    pub fn seen_image(&self, node: NodeId) -> DiskImage {
        self.with_disk(node, |disk| disk.visible_image())
    }

    /// Replaces a node's disk by an image, all of it durable. Returns `false` if the node is running.
    pub fn replace_disk(&self, node: NodeId, image: DiskImage) -> bool {
        if self.is_up(node) {
            return false;
        }
        self.with_disk(node, |disk| disk.restore_from_image(image));
        true
    }

    /// Flips one bit in each of `sectors` random sectors of a node's files, of those whose paths begin with
    /// `path_start`. Returns the number of sectors from which they were drawn.
    pub fn rot(&self, node: NodeId, path_start: &str, sectors: u64) -> u64 {
        self.kernel
            .trace(Kind::Disk, Host::Node(node).number(), sectors, b"rot");
        self.with_disk(node, |disk| {
            let drawn = draw_sectors(disk, RngStream::Rot, path_start, sectors);
            for (inode, sector) in drawn.chosen {
                let word = random_below(disk.rng(RngStream::Rot), SECTOR * 8);
                // The file was just listed, so it exists.
                let _ = disk.flip_bit(inode, sector * SECTOR + word / 8, (word % 8) as u8);
            }
            drawn.among
        })
    }

    /// Undoes [`World::rot`] and [`World::break_sectors`], like a copy of the disk: bits are flipped back and sectors
    /// are readable again, except for data that was written in the meantime.
    pub fn mend(&self, node: NodeId) {
        self.kernel.trace(Kind::Disk, Host::Node(node).number(), 0, b"mend");
        self.with_disk(node, DiskState::repair_corruption);
    }

    /// Makes random sectors of a node's files unreadable (EIO) until they are written again. The arguments and the
    /// result are those of [`World::rot`].
    pub fn break_sectors(&self, node: NodeId, path_start: &str, sectors: u64) -> u64 {
        self.kernel
            .trace(Kind::Disk, Host::Node(node).number(), sectors, b"break sectors");
        self.with_disk(node, |disk| {
            let drawn = draw_sectors(disk, RngStream::Latent, path_start, sectors);
            for (number, sector) in drawn.chosen {
                if let Ok(inode) = disk.inode(number) {
                    inode.unreadable.insert(sector);
                }
            }
            drawn.among
        })
    }

    fn with_disk<R>(&self, node: NodeId, act: impl FnOnce(&mut DiskState) -> R) -> R {
        self.kernel.with_disk(Host::Node(node), act)
    }
}

struct DrawnSectors {
    among: u64,
    /// File and sector.
    chosen: Vec<(u64, u64)>,
}

fn draw_sectors(disk: &mut DiskState, lot: RngStream, path_start: &str, count: u64) -> DrawnSectors {
    let mut all: Vec<(u64, u64)> = Vec::new();
    for (path, number) in &disk.seen {
        if let Some(inode) = disk.inodes.get(number).filter(|_| path.starts_with(path_start)) {
            all.extend(inode.seen.sectors().map(|sector| (*number, sector)));
        }
    }
    let among = all.len() as u64;
    let mut chosen = Vec::new();
    for _ in 0..count.min(among) {
        let index = random_below(disk.rng(lot), all.len() as u64);
        chosen.push(all.swap_remove(index as usize));
    }
    DrawnSectors { among, chosen }
}
