//! The adapter between FUSE requests and the operations of the file system.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs, ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
    XattrFlags,
};
use nix::fcntl::OFlag;
use nix::sys::stat::{SFlag, mknod};
use nix::sys::statvfs::statvfs;

use crate::control::Control;
use crate::recording::{FileAction, SyncScope};
use crate::state::{DirectoryListing, DiskState, to_errno};

/// How long the kernel may cache names and attributes, which nothing else changes.
const CACHE_TTL: Duration = Duration::from_secs(3600);

/// A disk; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    state: Arc<Mutex<DiskState>>,
    /// Entries of open directories by handle, as they were when the program began to read them.
    listings: Arc<Mutex<BTreeMap<u64, DirectoryListing>>>,
    synchronous_writes: Arc<Mutex<SynchronousWrites>>,
}

/// The bytes that each thread has just written to an inode with `O_DSYNC`. The kernel follows such a write with a sync
/// from the same thread. That request names no range, and would otherwise look like an explicit sync of the whole file.
type SynchronousWrites = BTreeMap<(u32, u64), Range<u64>>;

impl Disk {
    pub(crate) fn new(root: PathBuf, control: Control) -> io::Result<Self> {
        Ok(Self {
            state: Arc::new(Mutex::new(DiskState::new(root, control)?)),
            listings: Arc::default(),
            synchronous_writes: Arc::default(),
        })
    }

    /// Returns true if it makes a paced recording.
    pub(crate) fn is_paced(&self) -> bool {
        self.lock().is_paced()
    }

    /// Serves requests for a power failure or a gate, and with `writes_back` makes old changes durable.
    pub(crate) fn tick(&self, writes_back: bool) -> io::Result<()> {
        let mut state = self.lock();
        state.serve_power_request();
        state.gate.serve_request();
        if writes_back { state.write_back() } else { Ok(()) }
    }

    /// Makes everything durable.
    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.lock().sync_all()
    }

    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listings(&self) -> MutexGuard<'_, BTreeMap<u64, DirectoryListing>> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn synchronous_writes(&self) -> MutexGuard<'_, SynchronousWrites> {
        self.synchronous_writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Performs an operation at once, or on another thread if it stalls.
    fn run_after_stall(&self, moment: &str, number: INodeNo, operation: impl FnOnce(&Self) + Send + 'static) {
        let stall = self.lock().stall_at_point(moment, number);
        let Some(stall) = stall else { return operation(self) };
        let disk = self.clone();
        thread::spawn(move || {
            stall.wait();
            operation(&disk);
        });
    }

    /// Syncs a file or directory, and passes the result to `reply`. A slow sync does not block other requests.
    fn sync(&self, number: INodeNo, scope: SyncScope, reply: impl FnOnce(Result<(), Errno>) + Send + 'static) {
        self.run_after_stall("before sync", number, move |disk| disk.begin_sync(number, scope, reply));
    }

    fn begin_sync(&self, number: INodeNo, scope: SyncScope, reply: impl FnOnce(Result<(), Errno>) + Send + 'static) {
        let begun = self.lock().begin_sync(number);
        match begun {
            Err(errno) => reply(Err(errno)),
            Ok(Duration::ZERO) => self.finish_sync(number, scope, reply),
            Ok(wait) => {
                let disk = self.clone();
                thread::spawn(move || {
                    thread::sleep(wait);
                    disk.finish_sync(number, scope, reply);
                });
            }
        }
    }

    /// The gate and the sync share one lock, so that no write can come between them.
    fn finish_sync(&self, number: INodeNo, scope: SyncScope, reply: impl FnOnce(Result<(), Errno>) + Send + 'static) {
        let mut state = self.lock();
        let Err(wait) = state.gate.admit_sync(number) else {
            return reply(state.finish_sync(number, scope));
        };

        let disk = self.clone();
        thread::spawn(move || {
            wait();
            disk.finish_sync(number, scope, reply);
        });
    }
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

fn reply_entry(reply: ReplyEntry, result: Result<FileAttr, Errno>) {
    answer!(reply, result, attributes => reply.entry(&CACHE_TTL, &attributes, Generation(0)));
}

fn reply_empty(reply: ReplyEmpty, result: Result<(), Errno>) {
    answer!(reply, result, () => reply.ok());
}

impl Filesystem for Disk {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // With this, the parts of a large direct write would arrive in any order, and a short write would become `EIO`.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        reply_entry(reply, self.lock().lookup_entry(parent, name));
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        let mut state = self.lock();
        state.gate.note_forgotten(number);
        state.nodes.forget(number, lookups);
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let found = self.lock().attributes(number);
        answer!(reply, found, attributes => reply.attr(&CACHE_TTL, &attributes));
    }

    fn setattr(&self, _: &Request, number: INodeNo, new: SetAttr, _: Option<FileHandle>, _: bool, reply: ReplyAttr) {
        let changed = self.lock().set_attributes(number, &new);
        answer!(reply, changed, attributes => reply.attr(&CACHE_TTL, &attributes));
    }

    fn readlink(&self, _: &Request, number: INodeNo, reply: ReplyData) {
        let state = self.lock();
        let target = state
            .nodes
            .path(number)
            .and_then(|path| fs::read_link(state.nodes.backing_path(path)).map_err(to_errno));
        answer!(reply, target, target => reply.data(target.as_os_str().as_bytes()));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match kind {
            FileType::RegularFile => SFlag::S_IFREG,
            FileType::NamedPipe => SFlag::S_IFIFO,
            FileType::Socket => SFlag::S_IFSOCK,
            _ => return reply.error(self.lock().reject_unsupported_call("device files", Errno::EPERM)),
        };
        let make = |path: &Path| Ok(mknod(path, kind, nix::sys::stat::Mode::empty(), 0)?);
        reply_entry(
            reply,
            self.lock()
                .create((parent, name), (Some(owner), Some(mode & !umask)), make),
        );
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let make = |path: &Path| fs::create_dir(path);
        reply_entry(
            reply,
            self.lock()
                .create((parent, name), (Some(owner), Some(mode & !umask)), make),
        );
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let make = |path: &Path| std::os::unix::fs::symlink(target, path);
        reply_entry(reply, self.lock().create((parent, name), (Some(owner), None), make));
    }

    fn link(&self, _: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut state = self.lock();
        let original = state.nodes.path(number).map(|path| state.nodes.backing_path(path));
        let link = |original| state.create((parent, name), (None, None), |path| fs::hard_link(original, path));
        reply_entry(reply, original.and_then(link));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.lock().remove(parent, name));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(reply, self.lock().remove(parent, name));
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
        reply_empty(reply, self.lock().rename((parent, name), (new_parent, new_name), flags));
    }

    fn open(&self, _: &Request, number: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // The kernel has already looked the name up, so a delete during the stall must not fail this call.
        let opened = self.lock().nodes.open(number).map_err(to_errno);
        self.run_after_stall("before open", number, move |_| {
            answer!(reply, opened, () => reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE));
        });
    }

    /// The kernel sends this only for a name that does not exist.
    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut state = self.lock();
        let make = |path: &Path| File::create_new(path).map(drop);
        let created = state.create((parent, name), (Some(owner), Some(mode & !umask)), make);
        let opened = created.and_then(|made| state.nodes.open(made.ino).map(|()| made).map_err(to_errno));
        answer!(reply, opened, attributes => {
            reply.created(&CACHE_TTL, &attributes, Generation(0), FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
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
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        origin: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut written = self.lock().write(number, offset, bytes);
        let length = bytes.len() as u32;
        // A kill stops the program's own writes, but not the writeback of pages that it has already changed.
        if written == Err(Errno::EINTR) && origin.contains(WriteFlags::FUSE_WRITE_CACHE) {
            written = self.lock().write(number, offset, bytes);
        }
        if written.is_ok() {
            let is_mapped = origin.contains(WriteFlags::FUSE_WRITE_CACHE);
            self.lock()
                .record_inode_operation(number, FileAction::Write { offset, is_mapped }, bytes);
        }
        let reply = move |result| answer!(reply, result, () => reply.written(length));
        let flags = OFlag::from_bits_retain(flags.0);
        if written.is_err() || !flags.contains(OFlag::O_DSYNC) || origin.contains(WriteFlags::FUSE_WRITE_CACHE) {
            return reply(written);
        }

        // No sync follows a direct write if it is asynchronous, so the next one may be explicit.
        let range = offset..offset + u64::from(length);
        if flags.contains(OFlag::O_DIRECT) {
            return self.sync(number, SyncScope::Range(range), reply);
        }

        // The kernel splits a write into several requests. Threads in another PID namespace all have the ID 0.
        if request.pid() != 0 {
            let mut writes = self.synchronous_writes();
            let whole = writes.entry((request.pid(), number.0)).or_insert(range.clone());
            *whole = whole.start.min(range.start)..whole.end.max(range.end);
        }
        reply(written);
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

    fn tmpfile(
        &self,
        _: &Request,
        _: INodeNo,
        _: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply.error(self.lock().reject_unsupported_call("O_TMPFILE", Errno::ENOSYS));
    }

    fn setxattr(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: &[u8],
        _: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        reply.error(
            self.lock()
                .reject_unsupported_call("extended attributes", Errno::ENOSYS),
        );
    }

    fn fsync(&self, request: &Request, number: INodeNo, _: FileHandle, is_data_only: bool, reply: ReplyEmpty) {
        let scope = match self.synchronous_writes().remove(&(request.pid(), number.0)) {
            Some(range) => SyncScope::Range(range),
            None if is_data_only => SyncScope::Data,
            None => SyncScope::All,
        };
        self.sync(number, scope, move |result| reply_empty(reply, result));
    }

    fn opendir(&self, _: &Request, number: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.run_after_stall("before open", number, |disk| {
            let mut listings = disk.listings();
            let handle = listings.last_key_value().map_or(1, |(last, _)| last + 1);
            listings.insert(handle, DirectoryListing::new());
            reply.opened(FileHandle(handle), FopenFlags::empty());
        });
    }

    fn readdir(&self, _: &Request, number: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let mut listings = self.listings();
        let Some(listing) = listings.get_mut(&handle.0) else {
            return reply.error(Errno::EBADF);
        };
        if offset == 0 || listing.is_empty() {
            match self.lock().list(number) {
                Ok(current) => *listing = current,
                Err(errno) => return reply.error(errno),
            }
        }
        let first = usize::try_from(offset).unwrap_or(usize::MAX);
        for (index, (number, kind, name)) in listing.iter().enumerate().skip(first) {
            if reply.add(*number, index as u64 + 1, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.listings().remove(&handle.0);
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(number, SyncScope::All, move |result| reply_empty(reply, result));
    }

    fn fallocate(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        reply_empty(reply, self.lock().allocate(number, offset, length, mode.bits()));
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let mut state = self.lock();
        let is_full = state.injector.is_full();
        let found = statvfs(&state.nodes.backing_path(Path::new(""))).map_err(to_errno);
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
