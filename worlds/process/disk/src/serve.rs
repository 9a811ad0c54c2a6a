//! The file system that the kernel calls through FUSE.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, FileTimes, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyStatfs, ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use nix::sys::statvfs::statvfs;

use crate::contents::Contents;
use crate::faults::{Control, Misbehaviour};
use crate::nodes::{Nodes, Open};

/// How long the kernel may cache names and attributes, which nothing else changes.
const KEPT: Duration = Duration::from_secs(3600);

/// Limit of unsynced data per file, in bytes. A file that reaches it is synced, as a system under memory pressure would
/// do.
const UNSYNCED_BYTES_MAX: u64 = 512 << 20;

/// A disk; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Disk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    nodes: Nodes,
    misbehaviour: Misbehaviour,
    /// Entries of open folders, as read when the folder was opened.
    listings: BTreeMap<u64, Vec<(INodeNo, FileType, OsString)>>,
    handles: u64,
}

impl Disk {
    pub(crate) fn new(root: PathBuf, control: Control) -> Self {
        Self(Arc::new(Mutex::new(State {
            nodes: Nodes::new(root),
            misbehaviour: Misbehaviour::new(control),
            listings: BTreeMap::new(),
            handles: 0,
        })))
    }

    /// Makes everything durable: the program has ended, but its machine goes on.
    pub(crate) fn sync_all(&self) -> io::Result<()> {
        let mut state = self.lock();
        let mut result = Ok(());
        for Open { file, contents } in state.nodes.files() {
            result = result.and(contents.sync(file));
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn attributes(&mut self, number: INodeNo) -> Result<FileAttr, Errno> {
        let node = self.nodes.node(number)?;
        let length = node.open.as_ref().map(|open| open.contents.length());
        let metadata = match (&node.path, &node.open) {
            (Some(path), _) => {
                let path = path.clone();
                fs::symlink_metadata(self.nodes.below(&path))
            }
            (None, Some(open)) => open.file.metadata(),
            (None, None) => return Err(Errno::ENOENT),
        };
        let metadata = metadata.map_err(errno)?;
        let mut attributes = of_metadata(number, &metadata).ok_or(Errno::EIO)?;
        if let Some(length) = length {
            attributes.size = length;
        }
        Ok(attributes)
    }

    /// Looks up `name` in a folder and counts the kernel's reference to it.
    fn entry(&mut self, parent: INodeNo, name: &OsStr) -> Result<FileAttr, Errno> {
        let path = self.nodes.path(parent)?.join(name);
        fs::symlink_metadata(self.nodes.below(&path)).map_err(errno)?;
        let number = self.nodes.number(&path);
        let attributes = self.attributes(number)?;
        self.nodes.refer(number);
        Ok(attributes)
    }

    fn open_file(&mut self, number: INodeNo) -> Result<&mut Open, Errno> {
        self.nodes.node(number)?.open.as_mut().ok_or(Errno::EBADF)
    }

    fn read(&mut self, number: INodeNo, offset: u64, size: u32) -> Result<Vec<u8>, Errno> {
        let Open { file, contents } = self.open_file(number)?;
        let bytes = contents.read(file, offset, size.into()).map_err(errno)?;
        self.misbehaviour
            .of_read(number.0, offset..offset + bytes.len() as u64)?;
        Ok(bytes)
    }

    fn write(&mut self, number: INodeNo, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.misbehaviour.of_write()?;
        let Open { file, contents } = self.open_file(number)?;
        contents.write(file, offset, bytes).map_err(errno)?;
        // Checked after every write, since the check costs little beside the write.
        if contents.bytes() >= UNSYNCED_BYTES_MAX {
            contents.sync(file).map_err(errno)?;
        }
        Ok(())
    }

    fn set_length(&mut self, number: INodeNo, length: u64) -> Result<(), Errno> {
        // A file can be truncated by path, without being open.
        self.nodes.open(number).map_err(errno)?;
        let result = self.open_file(number).map(|open| open.contents.set_length(length));
        self.nodes.close(number);
        result
    }

    fn sync(&mut self, number: INodeNo) -> Result<(), Errno> {
        let Open { file, contents } = self.open_file(number)?;
        contents.sync(file).map_err(errno)
    }

    fn create(&mut self, parent: INodeNo, name: &OsStr, mode: u32, is_new: bool) -> Result<FileAttr, Errno> {
        self.misbehaviour.of_write()?;
        let path = self.nodes.path(parent)?.join(name);
        let mut options = OpenOptions::new();
        options
            .read(true)
            .write(true)
            .create(true)
            .create_new(is_new)
            .mode(mode);
        options.open(self.nodes.below(&path)).map_err(errno)?;
        let number = self.nodes.number(&path);
        self.nodes.open(number).map_err(errno)?;
        self.nodes.refer(number);
        self.attributes(number)
    }

    fn list(&mut self, number: INodeNo) -> Result<Vec<(INodeNo, FileType, OsString)>, Errno> {
        let path = self.nodes.path(number)?.to_owned();
        let mut listing = vec![
            (number, FileType::Directory, OsString::from(".")),
            (number, FileType::Directory, OsString::from("..")),
        ];
        for entry in fs::read_dir(self.nodes.below(&path)).map_err(errno)? {
            let entry = entry.map_err(errno)?;
            if let Some(kind) = entry.file_type().ok().and_then(FileType::from_std) {
                listing.push((
                    self.nodes.number(&path.join(entry.file_name())),
                    kind,
                    entry.file_name(),
                ));
            }
        }
        Ok(listing)
    }

    fn rename(&mut self, from: (INodeNo, &OsStr), to: (INodeNo, &OsStr), flags: RenameFlags) -> Result<(), Errno> {
        let from = self.nodes.path(from.0)?.join(from.1);
        let to = self.nodes.path(to.0)?.join(to.1);
        self.misbehaviour.of_write()?;
        let (old, new) = (self.nodes.below(&from), self.nodes.below(&to));
        if flags.contains(RenameFlags::RENAME_NOREPLACE) && fs::symlink_metadata(&new).is_ok() {
            return Err(Errno::EEXIST);
        }
        if flags.contains(RenameFlags::RENAME_EXCHANGE) {
            return Err(Errno::EINVAL);
        }
        fs::rename(old, new).map_err(errno)?;
        self.nodes.rename(&from, &to);
        Ok(())
    }

    fn remove(&mut self, parent: INodeNo, name: &OsStr, is_folder: bool) -> Result<(), Errno> {
        self.misbehaviour.of_write()?;
        let path = self.nodes.path(parent)?.join(name);
        let below = self.nodes.below(&path);
        let removed = if is_folder {
            fs::remove_dir(below)
        } else {
            fs::remove_file(below)
        };
        removed.map_err(errno)?;
        self.nodes.remove(&path);
        Ok(())
    }
}

fn errno(error: io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno::from_i32)
}

fn of_metadata(number: INodeNo, metadata: &Metadata) -> Option<FileAttr> {
    let time = |seconds: i64, nanos: i64| {
        let since = Duration::new(u64::try_from(seconds).unwrap_or(0), u32::try_from(nanos).unwrap_or(0));
        UNIX_EPOCH + since
    };
    let changed = time(metadata.ctime(), metadata.ctime_nsec());
    Some(FileAttr {
        ino: number,
        size: metadata.size(),
        blocks: metadata.blocks(),
        atime: time(metadata.atime(), metadata.atime_nsec()),
        mtime: time(metadata.mtime(), metadata.mtime_nsec()),
        ctime: changed,
        crtime: changed,
        kind: FileType::from_std(metadata.file_type())?,
        perm: (metadata.mode() & 0o7777) as u16,
        nlink: u32::try_from(metadata.nlink()).unwrap_or(u32::MAX),
        uid: metadata.uid(),
        gid: metadata.gid(),
        rdev: 0,
        blksize: 4096,
        flags: 0,
    })
}

/// Replies with the value or the error of a result.
macro_rules! answer {
    ($reply:expr, $result:expr, $value:pat => $sent:expr) => {
        match $result {
            Ok($value) => $sent,
            Err(errno) => $reply.error(errno),
        }
    };
}

impl Filesystem for Disk {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.lock().entry(parent, name);
        answer!(reply, found, attributes => reply.entry(&KEPT, &attributes, Generation(0)));
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        self.lock().nodes.forget(number, lookups);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let found = self.lock().attributes(number);
        answer!(reply, found, attributes => reply.attr(&KEPT, &attributes));
    }

    fn setattr(
        &self,
        _: &Request,
        number: INodeNo,
        mode: Option<u32>,
        user: Option<u32>,
        group: Option<u32>,
        size: Option<u64>,
        accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let mut state = self.lock();
        let mut change = || {
            if let Some(size) = size {
                state.misbehaviour.of_write()?;
                state.set_length(number, size)?;
            }
            if mode.is_some() || user.is_some() || group.is_some() || accessed.is_some() || modified.is_some() {
                let path = state.nodes.path(number)?.to_owned();
                let below = state.nodes.below(&path);
                if let Some(mode) = mode {
                    fs::set_permissions(&below, Permissions::from_mode(mode & 0o7777)).map_err(errno)?;
                }
                if user.is_some() || group.is_some() {
                    chown(&below, user, group).map_err(errno)?;
                }
                let at = |time| match time {
                    TimeOrNow::SpecificTime(time) => time,
                    TimeOrNow::Now => SystemTime::now(),
                };
                let mut times = FileTimes::new();
                times = accessed.map_or(times, |time| times.set_accessed(at(time)));
                times = modified.map_or(times, |time| times.set_modified(at(time)));
                if accessed.is_some() || modified.is_some() {
                    let file = fs::File::open(&below).map_err(errno)?;
                    file.set_times(times).map_err(errno)?;
                }
            }
            state.attributes(number)
        };
        answer!(reply, change(), attributes => reply.attr(&KEPT, &attributes));
    }

    fn mkdir(&self, _: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, _: Owner, reply: ReplyEntry) {
        let mut state = self.lock();
        let mut make = || {
            state.misbehaviour.of_write()?;
            let path = state.nodes.path(parent)?.join(name);
            let mut builder = DirBuilder::new();
            builder.mode(mode & !umask & 0o7777);
            builder.create(state.nodes.below(&path)).map_err(errno)?;
            state.entry(parent, name)
        };
        answer!(reply, make(), attributes => reply.entry(&KEPT, &attributes, Generation(0)));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.lock().remove(parent, name, false);
        answer!(reply, removed, () => reply.ok());
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let removed = self.lock().remove(parent, name, true);
        answer!(reply, removed, () => reply.ok());
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let renamed = self.lock().rename((parent, name), (new_parent, new_name), flags);
        answer!(reply, renamed, () => reply.ok());
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        let opened = self.lock().nodes.open(number).map_err(errno);
        answer!(reply, opened, () => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        _: Owner,
        reply: ReplyCreate,
    ) {
        let is_new = flags & nix::fcntl::OFlag::O_EXCL.bits() != 0;
        let created = self.lock().create(parent, name, mode & !umask & 0o7777, is_new);
        answer!(reply, created, attributes => {
            reply.created(&KEPT, &attributes, Generation(0), FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
        });
    }

    fn read(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let read = self.lock().read(number, offset, size);
        answer!(reply, read, bytes => reply.data(&bytes));
    }

    fn write(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let written = self.lock().write(number, offset, bytes);
        answer!(reply, written, () => reply.written(bytes.len() as u32));
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.lock().nodes.close(number);
        reply.ok();
    }

    /// Syncs a file. A slow sync does not block other requests.
    fn fsync(&self, _: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let wait = self.lock().misbehaviour.of_sync();
        let Ok(wait) = wait else {
            reply.error(Errno::EIO);
            return;
        };
        let disk = self.clone();
        let sync = move || {
            let synced = disk.lock().sync(number);
            answer!(reply, synced, () => reply.ok());
        };
        if wait.is_zero() {
            sync();
        } else {
            thread::spawn(move || {
                thread::sleep(wait);
                sync();
            });
        }
    }

    fn opendir(&self, _: &Request, number: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let mut state = self.lock();
        let listed = state.list(number);
        answer!(reply, listed, listing => {
            state.handles += 1;
            let handle = state.handles;
            state.listings.insert(handle, listing);
            reply.opened(FileHandle(handle), FopenFlags::empty());
        });
    }

    fn readdir(&self, _: &Request, _: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let state = self.lock();
        let Some(listing) = state.listings.get(&handle.0) else {
            reply.error(Errno::EBADF);
            return;
        };
        let first = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (number, kind, name)) in listing.iter().enumerate().skip(first) {
            if reply.add(*number, index as u64 + 1, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.lock().listings.remove(&handle.0);
        reply.ok();
    }

    /// Syncs nothing, since name changes are durable at once.
    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        let wait = self.lock().misbehaviour.of_sync();
        answer!(reply, wait.map_err(|()| Errno::EIO), _ => reply.ok());
    }

    fn fallocate(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let mut state = self.lock();
        let mut allocate = || {
            state.misbehaviour.of_write()?;
            if mode != 0 {
                return Err(Errno::EOPNOTSUPP);
            }
            let contents: &mut Contents = &mut state.open_file(number)?.contents;
            let end = offset.saturating_add(length);
            if end > contents.length() {
                contents.set_length(end);
            }
            Ok(())
        };
        answer!(reply, allocate(), () => reply.ok());
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let mut state = self.lock();
        let is_full = state.misbehaviour.is_full();
        let root = state.nodes.below(std::path::Path::new(""));
        let found = statvfs(&root).map_err(|errno| Errno::from_i32(errno as i32));
        answer!(reply, found, all => {
            let free = if is_full { 0 } else { all.blocks_available() };
            reply.statfs(
                all.blocks(),
                free,
                free,
                all.files(),
                all.files_free(),
                all.block_size() as u32,
                all.name_max() as u32,
                all.fragment_size() as u32,
            );
        });
    }
}
