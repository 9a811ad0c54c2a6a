//! Reader of bbolt files, one page at a time.

use std::io;

use bytes::{Buf as _, Bytes};

use super::{BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META_BYTES, VERSION, checksum};

/// Maximum depth of a tree: a deeper one would not fit on any disk.
const DEPTH_MAX: usize = 32;

/// An error in reading a file.
#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    /// The file is not a bbolt database, or its beginning is damaged.
    #[error("it is no database of etcd: neither of its first two pages describes one")]
    NoDatabase,
    /// The file is inconsistent.
    #[error("page {page} is damaged: {what}")]
    Damaged {
        /// The page's number.
        page: u64,
        /// The kind of damage.
        what: &'static str,
    },
    /// The file cannot be read.
    #[error("it cannot be read")]
    Io(#[from] io::Error),
}

/// Bytes that can be read at any offset.
pub(crate) trait ReadAt {
    /// Returns the number of bytes.
    fn len(&self) -> u64;

    /// Fills `bytes`, starting at `offset`.
    ///
    /// # Errors
    /// The bytes cannot be read, or end too early.
    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
}

impl ReadAt for &[u8] {
    fn len(&self) -> u64 {
        <[u8]>::len(self) as u64
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let begin = usize::try_from(offset).map_err(io::Error::other)?;
        let found = self.get(begin..).and_then(|rest| rest.get(..bytes.len()));
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// An open file.
pub(crate) struct File<R> {
    bytes: R,
    meta: Meta,
}

/// The metadata of a file.
#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    pages: u64,
    root: u64,
    transaction: u64,
}

impl Meta {
    fn read(bytes: &impl ReadAt, offset: u64) -> Option<Self> {
        let mut page = [0; HEADER_BYTES + META_BYTES];
        bytes.read_exact_at(&mut page, offset).ok()?;
        let mut meta = &page[HEADER_BYTES..];
        let sum = checksum(&meta[..META_BYTES - 8]);
        let [magic, version, page_bytes, _flags] = std::array::from_fn(|_| meta.get_u32_le());
        let [root, _sequence, _free, pages, transaction, stored] = std::array::from_fn(|_| meta.get_u64_le());
        let page_bytes = u64::from(page_bytes);
        let is_here = offset == 0 || offset == page_bytes;
        let is_valid = magic == MAGIC && version == VERSION && stored == sum && page_bytes.is_power_of_two() && is_here;
        is_valid.then_some(Self {
            page_bytes,
            pages,
            root,
            transaction,
        })
    }
}

/// A page with its overflow pages.
struct Page {
    id: u64,
    flags: u16,
    count: usize,
    bytes: Bytes,
}

impl Page {
    fn corruption_error(&self, what: &'static str) -> BoltError {
        BoltError::Damaged { page: self.id, what }
    }

    /// Returns the page's bytes from the start of an element.
    fn bytes_from_element(&self, number: usize) -> Result<Bytes, BoltError> {
        let begin = HEADER_BYTES + number * ELEMENT_BYTES;
        if self.bytes.len() < begin + ELEMENT_BYTES {
            return Err(self.corruption_error("it has fewer elements than it says"));
        }
        Ok(self.bytes.slice(begin..))
    }

    /// Returns `len` bytes at `position`, counted from the start of an element.
    fn element_slice(&self, element: &Bytes, position: u32, len: u32) -> Result<Bytes, BoltError> {
        let position = position as usize;
        let len = len as usize;
        if element.len() < position.saturating_add(len) {
            return Err(self.corruption_error("an element lies outside it"));
        }
        Ok(element.slice(position..position + len))
    }
}

impl<R: ReadAt> File<R> {
    /// Opens a file and reads its metadata.
    ///
    /// # Errors
    /// The file is not a bbolt database.
    pub(crate) fn open(bytes: R) -> Result<Self, BoltError> {
        // The second metadata is one page after the first. If only the second is valid, the page size is unknown.
        let offsets = std::iter::once(0).chain((9..=16).map(|power| 1 << power));
        let newest = offsets
            .filter_map(|offset| Meta::read(&bytes, offset))
            .max_by_key(|meta| meta.transaction);
        let meta = newest.ok_or(BoltError::NoDatabase)?;
        Ok(Self { bytes, meta })
    }

    /// Calls `each` with every key and value of a bucket, in order. A missing bucket has none.
    ///
    /// # Errors
    /// The file is damaged, or `each` fails.
    pub(crate) fn for_each<E: From<BoltError>>(
        &self,
        bucket: &str,
        mut each: impl FnMut(Bytes, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut found = None;
        let mut pages = self.meta.pages;
        let root = self.read_page(self.meta.root)?;
        self.visit_leaves(&root, 0, &mut pages, &mut |flags, name, value| {
            if flags & IS_BUCKET != 0 && name == bucket.as_bytes() {
                found = Some(value);
            }
            Ok::<(), BoltError>(())
        })?;
        let Some(mut value) = found else { return Ok(()) };
        if value.len() < BUCKET_BYTES {
            return Err(root.corruption_error("a bucket has no root").into());
        }
        let id = value.get_u64_le();
        value.advance(8);
        let tree = if id == 0 {
            parse_page(0, value)?
        } else {
            self.read_page(id)?
        };
        let mut pages = self.meta.pages;
        self.visit_leaves(&tree, 0, &mut pages, &mut |_, key, value| each(key, value))
    }

    /// Visits the leaves below a page. Reads no more pages than the file has, so that a cycle ends.
    fn visit_leaves<E: From<BoltError>>(
        &self,
        page: &Page,
        depth: usize,
        left: &mut u64,
        each: &mut impl FnMut(u32, Bytes, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        *left = left
            .checked_sub(1)
            .ok_or_else(|| page.corruption_error("it is its own child"))?;
        if depth > DEPTH_MAX {
            return Err(page.corruption_error("it lies too deep").into());
        }
        for number in 0..page.count {
            let element = page.bytes_from_element(number)?;
            let mut numbers = &element[..ELEMENT_BYTES];
            match page.flags {
                LEAF => {
                    let [flags, position, key_len, value_len] = std::array::from_fn(|_| numbers.get_u32_le());
                    let mut value = page.element_slice(&element, position, key_len.saturating_add(value_len))?;
                    let key = value.split_to(key_len as usize);
                    each(flags, key, value)?;
                }
                BRANCH => {
                    let child = self.read_page((&numbers[8..]).get_u64_le())?;
                    self.visit_leaves(&child, depth + 1, left, each)?;
                }
                _ => return Err(page.corruption_error("it is neither a leaf nor a branch").into()),
            }
        }
        Ok(())
    }

    fn read_page(&self, id: u64) -> Result<Page, BoltError> {
        let damaged = |what| BoltError::Damaged { page: id, what };
        let offset = id
            .checked_mul(self.meta.page_bytes)
            .ok_or_else(|| damaged("there is no such page"))?;
        let mut head = [0; HEADER_BYTES];
        self.bytes.read_exact_at(&mut head, offset)?;
        let more = (&head[12..]).get_u32_le();
        let size = (u64::from(more) + 1) * self.meta.page_bytes;
        if (&head[..]).get_u64_le() != id {
            return Err(damaged("it has another page's number"));
        }
        if offset + size > self.bytes.len() {
            return Err(damaged("the file ends within it"));
        }
        let mut bytes = vec![0; size as usize];
        self.bytes.read_exact_at(&mut bytes, offset)?;
        parse_page(id, Bytes::from(bytes))
    }
}

fn parse_page(id: u64, bytes: Bytes) -> Result<Page, BoltError> {
    if bytes.len() < HEADER_BYTES {
        let what = "it is too short";
        return Err(BoltError::Damaged { page: id, what });
    }
    Ok(Page {
        id,
        flags: (&bytes[8..]).get_u16_le(),
        count: usize::from((&bytes[10..]).get_u16_le()),
        bytes,
    })
}
