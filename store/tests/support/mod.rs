//! An environment in memory for tests of the log: its disk can be copied as a crash would leave it.

#![allow(dead_code, reason = "each test file uses its part")]

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft_rt_tokio::TokioRuntime;
use rand_chacha::ChaCha8Rng;
use tokio::sync::Semaphore;
use tribunal_env::{CallError, Clock, Disk, DiskFile, Env, Method, OpenMode, PeerStream, Stream, Transport, seeded};
use tribunal_history::{Evidence, MemberId};

/// Returns the number of random cases to try: `all` with `TRIBUNAL_THOROUGH=1` and otherwise a quarter.
pub(crate) fn cases<T: From<u8> + std::ops::Div<Output = T>>(all: T) -> T {
    let is_thorough = std::env::var("TRIBUNAL_THOROUGH").is_ok_and(|value| value == "1");
    if is_thorough { all } else { all / T::from(4) }
}

/// Files by path, each with its written and its synced content.
#[derive(Clone, Default)]
pub(crate) struct MemoryDisk {
    files: Arc<Mutex<BTreeMap<String, Arc<MemoryFile>>>>,
    /// Number of syncs of files.
    pub syncs: Arc<AtomicUsize>,
    /// Number of syncs of folders.
    pub folder_syncs: Arc<AtomicUsize>,
    /// Makes every further sync fail.
    pub broken: Arc<AtomicBool>,
    /// Makes the creation of files fail.
    pub full: Arc<AtomicBool>,
    /// The size of the disk, or 0 for an unknown one. It is only reported, not enforced.
    pub capacity: Arc<AtomicUsize>,
    /// Number of reads of files.
    pub reads: Arc<AtomicUsize>,
    /// Number of files that may still be removed, if limited; the next removal waits.
    pub removals: Arc<OnceLock<Semaphore>>,
}

#[derive(Default)]
pub(crate) struct MemoryFile {
    written: Mutex<Vec<u8>>,
    synced: Mutex<Vec<u8>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no test panics while it holds this")
}

impl MemoryDisk {
    /// Copies the disk with only synced contents, changed by `edit`.
    pub(crate) fn after(&self, edit: impl Fn(&str, &mut Vec<u8>)) -> Self {
        let copy = Self::default();
        for (path, file) in lock(&self.files).iter() {
            let mut bytes = lock(&file.synced).clone();
            edit(path, &mut bytes);
            let file = MemoryFile {
                written: Mutex::new(bytes.clone()),
                synced: Mutex::new(bytes),
            };
            lock(&copy.files).insert(path.clone(), Arc::new(file));
        }
        copy
    }

    /// Copies the disk with everything written, synced or not, as a killed process leaves it to the system. `edit`
    /// changes each file, or removes it by returning `None`.
    pub(crate) fn left(&self, edit: impl Fn(&str, Vec<u8>) -> Option<Vec<u8>>) -> Self {
        let copy = Self::default();
        for (path, file) in lock(&self.files).iter() {
            let bytes = lock(&file.written).clone();
            if let Some(bytes) = edit(path, bytes) {
                copy.put(path, bytes);
            }
        }
        copy
    }

    /// Adds a durable file.
    pub(crate) fn put(&self, path: &str, bytes: Vec<u8>) {
        let file = MemoryFile {
            written: Mutex::new(bytes.clone()),
            synced: Mutex::new(bytes),
        };
        lock(&self.files).insert(path.to_owned(), Arc::new(file));
    }

    /// Returns the synced content of a file.
    pub(crate) fn content(&self, path: &str) -> Vec<u8> {
        lock(&lock(&self.files)[path].synced).clone()
    }

    /// Returns the size of all files.
    pub(crate) fn size_bytes(&self) -> usize {
        lock(&self.files).values().map(|file| lock(&file.written).len()).sum()
    }

    /// Returns all paths.
    pub(crate) fn paths(&self) -> Vec<String> {
        lock(&self.files).keys().cloned().collect()
    }
}

pub(crate) struct Handle {
    file: Arc<MemoryFile>,
    disk: MemoryDisk,
}

impl Disk for MemoryDisk {
    type File = Handle;

    async fn open(&self, path: &str, mode: OpenMode) -> io::Result<Handle> {
        let mut files = lock(&self.files);
        let file = match (files.get(path), mode) {
            (Some(file), OpenMode::Read | OpenMode::Write) => Arc::clone(file),
            (Some(_), OpenMode::Create) => return Err(io::ErrorKind::AlreadyExists.into()),
            (None, OpenMode::Create) if self.full.load(Ordering::SeqCst) => {
                return Err(io::ErrorKind::StorageFull.into());
            }
            (None, OpenMode::Create) => Arc::clone(files.entry(path.to_owned()).or_default()),
            (None, _) => return Err(io::ErrorKind::NotFound.into()),
        };
        let disk = self.clone();
        Ok(Handle { file, disk })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = lock(&self.files);
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    async fn remove(&self, path: &str) -> io::Result<()> {
        if let Some(removals) = self.removals.get() {
            removals.acquire().await.expect("never closed").forget();
        }
        let removed = lock(&self.files).remove(path);
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    async fn create_dir(&self, _path: &str) -> io::Result<()> {
        Ok(())
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let prefix = format!("{folder}/");
        let files = lock(&self.files);
        Ok(files
            .keys()
            .filter_map(|path| path.strip_prefix(&prefix).map(str::to_owned))
            .collect())
    }

    async fn sync_dir(&self, _folder: &str) -> io::Result<()> {
        self.folder_syncs.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn available_bytes(&self, _folder: &str) -> Option<u64> {
        let capacity = self.capacity.load(Ordering::SeqCst);
        (capacity > 0).then(|| capacity.saturating_sub(self.size_bytes()) as u64)
    }
}

impl DiskFile for Handle {
    async fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.disk.reads.fetch_add(1, Ordering::SeqCst);
        let written = lock(&self.file.written);
        let from = usize::try_from(offset).expect("small").min(written.len());
        let to = from.saturating_add(length).min(written.len());
        Ok(Bytes::copy_from_slice(&written[from..to]))
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        let mut written = lock(&self.file.written);
        let from = usize::try_from(offset).expect("small");
        let to = from + bytes.len();
        if written.len() < to {
            written.resize(to, 0);
        }
        written[from..to].copy_from_slice(&bytes);
        Ok(())
    }

    async fn sync_data(&self) -> io::Result<()> {
        // Waits a turn, as a device would, so that requests can queue up meanwhile.
        tokio::task::yield_now().await;
        if self.disk.broken.load(Ordering::SeqCst) {
            return Err(io::Error::other("the device is gone"));
        }
        *lock(&self.file.synced) = lock(&self.file.written).clone();
        self.disk.syncs.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn set_len(&self, length: u64) -> io::Result<()> {
        lock(&self.file.written).resize(usize::try_from(length).expect("small"), 0);
        Ok(())
    }

    async fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.file.written).len() as u64)
    }
}

/// A transport without other members.
#[derive(Clone)]
pub(crate) struct NoPeers;

impl Transport for NoPeers {
    type Stream = NoPeers;

    async fn call(&self, _: MemberId, _: Method, _: Bytes, _: Duration) -> Result<Bytes, CallError> {
        Err(CallError::Refused("there are no peers".to_owned()))
    }

    async fn stream(&self, _: MemberId, _: Method) -> Result<NoPeers, CallError> {
        Err(CallError::Refused("there are no peers".to_owned()))
    }
}

impl PeerStream for NoPeers {
    async fn send(&mut self, _: Bytes) -> Result<(), CallError> {
        Err(CallError::Refused("there are no peers".to_owned()))
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, CallError> {
        Ok(None)
    }
}

/// A clock that stands still.
pub(crate) struct Still;

impl Clock for Still {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn wall(&self) -> Duration {
        Duration::ZERO
    }
}

/// The environment of one node in a test.
#[derive(Clone, Default)]
pub(crate) struct MemoryEnv {
    pub disk: MemoryDisk,
    pub evidence: Arc<Mutex<Vec<Evidence>>>,
}

impl MemoryEnv {
    pub(crate) fn on(disk: MemoryDisk) -> Self {
        let evidence = Arc::default();
        Self { disk, evidence }
    }

    pub(crate) fn recorded(&self) -> Vec<Evidence> {
        lock(&self.evidence).clone()
    }
}

impl Env for MemoryEnv {
    type Runtime = TokioRuntime;
    type Disk = MemoryDisk;
    type Transport = NoPeers;
    type Clock = Still;

    fn disk(&self) -> &MemoryDisk {
        &self.disk
    }

    fn transport(&self) -> &NoPeers {
        &NoPeers
    }

    fn clock(&self) -> &Still {
        &Still
    }

    fn rng(&self, stream: Stream) -> ChaCha8Rng {
        seeded(1, 0, stream)
    }

    fn buggify(&self, _point: &'static str) -> bool {
        false
    }

    fn record(&self, evidence: Evidence) {
        lock(&self.evidence).push(evidence);
    }

    fn settle(&self) -> impl Future<Output = io::Result<()>> + Send {
        std::future::ready(Ok(()))
    }
}

/// Reports that a test is skipped because a prerequisite is missing. With `TRIBUNAL_REQUIRE_PEERS=1`, the test fails.
pub(crate) fn skip(reason: &str) {
    let is_required = std::env::var("TRIBUNAL_REQUIRE_PEERS").is_ok_and(|value| value == "1");
    assert!(!is_required, "TRIBUNAL_REQUIRE_PEERS is set: {reason}");

    // The test harness would hide the output of `eprintln!`.
    let line = format!("SKIPPED: {reason}\n");
    io::Write::write_all(&mut io::stderr(), line.as_bytes()).expect("written");
}
