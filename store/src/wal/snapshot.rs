//! Snapshots: the state machine as of one entry, in a separate file.
//!
//! A file is a magic with the format's version (8 bytes) and frames of length (u32), crc32c (u32) and content; numbers
//! are little-endian. The first frame is the owner's metadata, the others are the chunks. The last frame is empty, and
//! after it comes xxh3_128 of everything before (16 bytes), which also identifies the content. So a file that is
//! truncated or lacks a frame is never taken for a whole one.
//!
//! A file is written under a temporary name, whether it is made here or received in pieces; it is synced, checked,
//! renamed and the directory synced. A name ending in `.snap` therefore always belongs to a whole file. The previous
//! snapshot is removed only then, so only the newest is kept. Memory holds one chunk or piece at a time.
//!
//! The name contains the last entry of the snapshot, and the batch of the member's log that was durable by then: a log
//! that ends before that batch is an older copy.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{BufMut as _, Bytes, BytesMut};
use tribunal_env::{Disk, DiskFile, Env, OpenMode};
use tribunal_history::{LogIndex, Term};
use xxhash_rust::xxh3::Xxh3;

use super::WalError;
use crate::points;

/// The directory of the snapshots, relative to the data directory.
pub(crate) const FOLDER: &str = "snap";
const MAGIC: [u8; 8] = *b"TRIBSNP\x03";
const FRAME_HEAD_BYTES: u64 = 8;
const HASH_BYTES: u64 = 16;

/// Prefix of temporary file names.
pub(crate) const UNFINISHED: &str = "unfinished-";

/// Maximum length of a frame: the owner's chunks are far smaller, so a longer frame has a damaged length.
const FRAME_BYTES_MAX: u32 = 1 << 30;

/// Bytes copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// Bytes written between syncs. The log's next sync waits behind them on the device, and so do the clients that write.
const SYNC_BYTES: u64 = 4 << 20;

/// Free space that a snapshot leaves for the log, whose failed write would stop the member. A smaller snapshot leaves its
/// own size, so that it can still replace a long log on a disk that is almost full.
const RESERVED_BYTES: u64 = 16 << 20;

/// Identifies the content of a snapshot: the hash at its end.
pub(crate) type ContentId = u128;

/// A whole snapshot, open for reading. It stays readable while this value lives, even after a newer one replaced it.
pub struct StoredSnapshot<E: Env> {
    name: Arc<str>,
    content: Arc<SnapshotContent<E>>,
}

/// The part that does not depend on the name; shared, since consensus clones snapshots.
struct SnapshotContent<E: Env> {
    /// `None` for [`StoredSnapshot::placeholder`].
    file: Option<<E::Disk as Disk>::File>,
    meta: Bytes,
    id: ContentId,
    length: u64,
    /// The `begun` counter of the [`SnapshotStore`] that wrote the file.
    home: Arc<AtomicU64>,
}

/// The snapshots of a node; clones share them.
pub struct SnapshotStore<E: Env> {
    env: E,
    current: Arc<Mutex<Option<StoredSnapshot<E>>>>,
    /// Number of files begun, so that no two have the same name.
    begun: Arc<AtomicU64>,
}

impl<E: Env> SnapshotStore<E> {
    /// Opens the directory, removes unfinished and outdated files that a crash left, and checks the newest snapshot.
    pub async fn open(env: &E) -> Result<Self, WalError> {
        let disk = env.disk();
        disk.create_dir(FOLDER)
            .await
            .map_err(|e| WalError::io("create", FOLDER, &e))?;
        let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
        let newest = names.iter().rev().find(|name| entry_of(name).is_some());
        let begun = Arc::new(AtomicU64::new(0));
        let current = match newest {
            None => None,
            Some(name) => Some(open_and_verify(env, name, &begun).await?),
        };
        // The previous process may not have synced this name. The log may soon be purged because of the snapshot, so it
        // must be durable.
        disk.sync_dir(FOLDER)
            .await
            .map_err(|e| WalError::io("sync", FOLDER, &e))?;
        // Other files in the directory are left alone.
        let is_ours = |name: &&String| name.starts_with(UNFINISHED) || entry_of(name).is_some();
        for name in names.iter().filter(is_ours).filter(|name| Some(*name) != newest) {
            remove(disk, name).await?;
        }
        Ok(Self {
            env: env.clone(),
            current: Arc::new(Mutex::new(current)),
            begun,
        })
    }

    /// The newest snapshot, or `None` if there never was one.
    pub fn current(&self) -> Option<StoredSnapshot<E>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Writes a temporary file, durable when this returns. [`SnapshotStore::keep`] makes it current.
    pub async fn write(
        &self,
        meta: &[u8],
        chunks: impl IntoIterator<Item = Bytes>,
    ) -> Result<StoredSnapshot<E>, WalError> {
        let mut outgoing = self.begin(meta).await?;
        for chunk in chunks {
            outgoing.add(&chunk).await?;
        }
        outgoing.finish().await
    }

    /// Begins a snapshot whose chunks are added one by one.
    pub async fn begin(&self, meta: &[u8]) -> Result<SnapshotWriter<E>, WalError> {
        let mut outgoing = SnapshotWriter {
            incoming: self.receive().await?,
            hash: Xxh3::new(),
            unwritten: BytesMut::from(&MAGIC[..]),
        };
        if let Err(error) = outgoing.add(meta).await {
            self.discard(outgoing.name()).await?;
            return Err(error);
        }
        Ok(outgoing)
    }

    /// Begins a file that is received in pieces.
    pub async fn receive(&self) -> Result<SnapshotReceiver<E>, WalError> {
        let name = format!("{UNFINISHED}{}", self.begun.fetch_add(1, Ordering::Relaxed));
        let path = snapshot_path(&name);
        let file = self.env.disk().open(&path, OpenMode::Create).await;
        Ok(SnapshotReceiver {
            env: self.env.clone(),
            file: file.map_err(|e| WalError::io("create", &path, &e))?,
            name,
            length: 0,
            synced: 0,
            home: Arc::clone(&self.begun),
        })
    }

    /// Makes a snapshot as of an entry the current one and removes the previous one; durable when it returns. A
    /// snapshot that is not newer than the current one is removed instead. Returns whether it was kept.
    ///
    /// `batch` is the log's last durable batch: a log that ends before it is an older copy.
    pub async fn keep(
        &self,
        term: Term,
        index: LogIndex,
        batch: u64,
        mut stored: StoredSnapshot<E>,
    ) -> Result<bool, WalError> {
        if !Arc::ptr_eq(&self.begun, &stored.content.home) {
            stored = self.copy(&stored).await?;
        }
        let name = format!("{:016x}-{:016x}-{batch:016x}.snap", index.0, term.0);
        let disk = self.env.disk();
        let current = self.current().map(|current| current.name);
        if current.as_ref() == Some(&stored.name) {
            return Ok(true);
        }
        if current.is_some_and(|current| entry_of(&current) >= entry_of(&name)) {
            remove(disk, &stored.name).await?;
            return Ok(false);
        }
        let path = snapshot_path(&name);
        let rename = async {
            points::maybe_crash(&self.env, points::SNAPSHOT_SAVE_BEFORE_RENAME);
            disk.rename(&snapshot_path(&stored.name), &path).await?;
            points::maybe_crash(&self.env, points::SNAPSHOT_SAVE_BEFORE_DIR_SYNC);
            disk.sync_dir(FOLDER).await
        };
        rename.await.map_err(|e| WalError::io("rename to", &path, &e))?;
        stored.name = name.as_str().into();
        let before = {
            let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
            // A newer one may have been kept meanwhile.
            if current
                .as_ref()
                .is_some_and(|current| entry_of(&current.name) > entry_of(&stored.name))
            {
                Some(stored)
            } else {
                current.replace(stored)
            }
        };
        points::maybe_crash(&self.env, points::SNAPSHOT_SAVE_BEFORE_REMOVE);
        match before {
            None => Ok(true),
            Some(before) => {
                remove(disk, &before.name).await?;
                Ok(entry_of(&before.name) < entry_of(&name))
            }
        }
    }

    /// Copies a snapshot from another node's disk.
    async fn copy(&self, stored: &StoredSnapshot<E>) -> Result<StoredSnapshot<E>, WalError> {
        let mut incoming = self.receive().await?;
        while incoming.length < stored.length() {
            incoming.write(stored.piece(incoming.length, COPY_BYTES).await?).await?;
        }
        incoming.finish().await
    }

    /// Removes a snapshot that is not to be kept; does nothing if it was kept after all.
    pub(crate) async fn discard(&self, name: &str) -> Result<(), WalError> {
        if name.ends_with(".snap") {
            return Ok(());
        }
        remove(self.env.disk(), name).await
    }
}

impl<E: Env> StoredSnapshot<E> {
    /// Returns a snapshot without a file, which cannot be read.
    pub(crate) fn placeholder() -> Self {
        let content = SnapshotContent {
            file: None,
            meta: Bytes::new(),
            id: 0,
            length: 0,
            home: Arc::default(),
        };
        Self {
            name: UNFINISHED.into(),
            content: Arc::new(content),
        }
    }

    fn file(&self) -> Result<&<E::Disk as Disk>::File, WalError> {
        let missing = || WalError::io("read", &snapshot_path(&self.name), &io::ErrorKind::NotFound.into());
        self.content.file.as_ref().ok_or_else(missing)
    }

    /// The owner's metadata.
    pub fn meta(&self) -> &Bytes {
        &self.content.meta
    }

    /// Identifies the content.
    pub fn id(&self) -> ContentId {
        self.content.id
    }

    /// Size of the file in bytes.
    pub fn length(&self) -> u64 {
        self.content.length
    }

    /// Name of the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns at most `bytes_max` bytes of the file from `offset`.
    pub async fn piece(&self, offset: u64, bytes_max: usize) -> Result<Bytes, WalError> {
        let path = snapshot_path(&self.name);
        let piece = self.file()?.read_at(offset, bytes_max).await;
        let piece = piece.map_err(|e| WalError::io("read", &path, &e))?;
        if piece.is_empty() && offset < self.length() {
            return Err(corruption_error(&path, offset, "it has become shorter"));
        }
        Ok(piece)
    }

    /// Returns the chunks in order.
    pub fn chunks(&self) -> Chunks<E> {
        Chunks {
            stored: self.clone(),
            at: MAGIC.len() as u64 + FRAME_HEAD_BYTES + self.meta().len() as u64,
        }
    }
}

/// The chunks of a snapshot that have not been read yet.
pub struct Chunks<E: Env> {
    stored: StoredSnapshot<E>,
    at: u64,
}

impl<E: Env> Chunks<E> {
    /// Returns the next chunk, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<Bytes>, WalError> {
        let (_, content) = read_frame(self.stored.file()?, &snapshot_path(&self.stored.name), self.at).await?;
        self.at += FRAME_HEAD_BYTES + content.len() as u64;
        Ok((!content.is_empty()).then_some(content))
    }
}

/// A snapshot that is being written.
pub struct SnapshotWriter<E: Env> {
    incoming: SnapshotReceiver<E>,
    hash: Xxh3,
    unwritten: BytesMut,
}

impl<E: Env> SnapshotWriter<E> {
    /// Name of the file.
    pub(crate) fn name(&self) -> &str {
        self.incoming.name()
    }

    /// Adds the next chunk.
    pub(crate) async fn add(&mut self, chunk: &[u8]) -> Result<(), WalError> {
        put_frame(&mut self.unwritten, chunk);
        self.hash.update(&self.unwritten);
        self.incoming.write(self.unwritten.split().freeze()).await?;
        self.incoming.env.yield_now().await;
        Ok(())
    }

    /// Completes the snapshot and makes it durable.
    pub async fn finish(mut self) -> Result<StoredSnapshot<E>, WalError> {
        put_frame(&mut self.unwritten, &[]);
        self.hash.update(&self.unwritten);
        self.unwritten.put_u128_le(self.hash.digest128());
        self.incoming.write(self.unwritten.split().freeze()).await?;
        self.incoming.finish().await
    }
}

/// A file that is received in pieces.
pub struct SnapshotReceiver<E: Env> {
    env: E,
    file: <E::Disk as Disk>::File,
    name: String,
    length: u64,
    /// The offset up to which the file is synced.
    synced: u64,
    home: Arc<AtomicU64>,
}

impl<E: Env> SnapshotReceiver<E> {
    /// Bytes received so far.
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Name of the file.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Adds the next piece.
    pub async fn write(&mut self, piece: Bytes) -> Result<(), WalError> {
        let length = piece.len() as u64;
        let needed = length + RESERVED_BYTES.min(self.length + length);
        if self
            .env
            .disk()
            .available_bytes(FOLDER)
            .is_some_and(|free| free < needed)
        {
            let error = io::Error::new(io::ErrorKind::StorageFull, "the disk is almost full");
            return Err(WalError::io("write", &snapshot_path(&self.name), &error));
        }

        let written = self.file.write_at(self.length, piece).await;
        written.map_err(|e| WalError::io("write", &snapshot_path(&self.name), &e))?;
        self.length += length;
        if self.length - self.synced >= SYNC_BYTES {
            let synced = self.file.sync_data().await;
            synced.map_err(|e| WalError::io("sync", &snapshot_path(&self.name), &e))?;
            self.synced = self.length;
        }
        Ok(())
    }

    /// Makes the file durable and checks that it is complete.
    pub async fn finish(self) -> Result<StoredSnapshot<E>, WalError> {
        let path = snapshot_path(&self.name);
        points::maybe_crash_or_delay(&self.env, points::SNAPSHOT_SAVE_BEFORE_SYNC).await;
        self.file
            .sync_data()
            .await
            .map_err(|e| WalError::io("sync", &path, &e))?;
        open_and_verify(&self.env, &self.name, &self.home).await
    }
}

impl<E: Env> Clone for SnapshotStore<E> {
    fn clone(&self) -> Self {
        Self {
            env: self.env.clone(),
            current: Arc::clone(&self.current),
            begun: Arc::clone(&self.begun),
        }
    }
}

impl<E: Env> Clone for StoredSnapshot<E> {
    fn clone(&self) -> Self {
        Self {
            name: Arc::clone(&self.name),
            content: Arc::clone(&self.content),
        }
    }
}

/// Returns index and term of the last entry in the snapshot with this file name, or `None` for any other file.
pub(crate) fn entry_of(name: &str) -> Option<(LogIndex, Term)> {
    let [index, term, _] = parse_file_name(name)?;
    Some((LogIndex(index), Term(term)))
}

/// Returns the batch of the log that was durable when the snapshot with this name was kept; 0 if an earlier version
/// named it.
pub(crate) fn batch_of(name: &str) -> u64 {
    parse_file_name(name).map_or(0, |[_, _, batch]| batch)
}

fn parse_file_name(name: &str) -> Option<[u64; 3]> {
    let mut numbers = [0; 3];
    let mut count = 0;
    for digits in name.strip_suffix(".snap")?.split('-') {
        let number = u64::from_str_radix(digits, 16).ok()?;
        if format!("{number:016x}") != digits {
            return None;
        }
        *numbers.get_mut(count)? = number;
        count += 1;
    }
    (count >= 2).then_some(numbers)
}

/// Reads a whole file and checks it.
async fn open_and_verify<E: Env>(env: &E, name: &str, home: &Arc<AtomicU64>) -> Result<StoredSnapshot<E>, WalError> {
    let path = snapshot_path(name);
    let file = env.disk().open(&path, OpenMode::Read).await;
    let file = file.map_err(|e| WalError::io("open", &path, &e))?;
    let length = file.len().await.map_err(|e| WalError::io("measure", &path, &e))?;
    let head = read_exact_at(&file, &path, 0, MAGIC.len()).await?;
    if head[..7] != MAGIC[..7] {
        return Err(corruption_error(&path, 0, "it is not a snapshot"));
    }
    if head[7] != MAGIC[7] {
        let found = head[7];
        let expected = MAGIC[7];
        return Err(WalError::Version { path, found, expected });
    }
    let mut hash = Xxh3::new();
    hash.update(&head);
    let mut at = head.len() as u64;
    let mut meta = None;
    loop {
        let (frame_head, content) = read_frame(&file, &path, at).await?;
        hash.update(&frame_head);
        hash.update(&content);
        // Reading a file never waits if the system has it in memory.
        env.yield_now().await;
        at += FRAME_HEAD_BYTES + content.len() as u64;
        if meta.is_some() && content.is_empty() {
            break;
        }
        meta.get_or_insert(content);
    }
    let end = read_exact_at(&file, &path, at, HASH_BYTES as usize).await?;
    let id = u128::from_le_bytes(end[..].try_into().unwrap_or_default());
    if id != hash.digest128() {
        return Err(corruption_error(&path, at, "its hash is wrong"));
    }
    if at + HASH_BYTES != length {
        return Err(corruption_error(&path, at + HASH_BYTES, "something follows its end"));
    }
    let content = SnapshotContent {
        file: Some(file),
        meta: meta.unwrap_or_default(),
        id,
        length,
        home: Arc::clone(home),
    };
    Ok(StoredSnapshot {
        name: name.into(),
        content: Arc::new(content),
    })
}

fn put_frame(out: &mut BytesMut, content: &[u8]) {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    assert!(length <= FRAME_BYTES_MAX, "a frame of {} bytes", content.len());
    out.reserve(content.len() + FRAME_HEAD_BYTES as usize);
    out.put_u32_le(length);
    out.put_u32_le(crc32c::crc32c(content));
    out.put_slice(content);
}

/// Reads the head and the content of the frame at an offset.
async fn read_frame(file: &impl DiskFile, path: &str, at: u64) -> Result<(Bytes, Bytes), WalError> {
    let head = read_exact_at(file, path, at, FRAME_HEAD_BYTES as usize).await?;
    let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let checksum = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
    if length > FRAME_BYTES_MAX {
        return Err(corruption_error(path, at, "the length of a frame is out of range"));
    }
    let content = read_exact_at(file, path, at + FRAME_HEAD_BYTES, length as usize).await?;
    if crc32c::crc32c(&content) != checksum {
        return Err(corruption_error(path, at, "the checksum of a frame is wrong"));
    }
    Ok((head, content))
}

async fn read_exact_at(file: &impl DiskFile, path: &str, at: u64, length: usize) -> Result<Bytes, WalError> {
    if length == 0 {
        return Ok(Bytes::new());
    }
    let bytes = file.read_at(at, length).await;
    let bytes = bytes.map_err(|e| WalError::io("read", path, &e))?;
    if bytes.len() != length {
        return Err(corruption_error(path, at, "it is cut"));
    }
    Ok(bytes)
}

/// Removes a file; it may be gone already. A removal that a crash undoes is repeated at the next start.
async fn remove<D: Disk>(disk: &D, name: &str) -> Result<(), WalError> {
    let path = snapshot_path(name);
    match disk.remove(&path).await {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(WalError::io("remove", &path, &error)),
    }
}

fn corruption_error(path: &str, offset: u64, what: &str) -> WalError {
    WalError::Corrupt {
        path: path.to_owned(),
        offset,
        what: what.to_owned(),
    }
}

fn snapshot_path(name: &str) -> String {
    format!("{FOLDER}/{name}")
}
