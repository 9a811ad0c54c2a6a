//! Writer of files whose buckets are known in advance.
//!
//! The first pass only adds up sizes and assigns the page ids; the second one generates the pages, in order. A [`PageWriter`]
//! keeps no entries between the passes, only the first key of each page.

use std::iter::Flatten;
use std::ops::Range;
use std::vec;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, META_BYTES, PAGE_BYTES,
    VERSION, checksum,
};

/// A key with its value, for [`write()`].
pub trait Entry {
    /// The key.
    fn key(&self) -> impl AsRef<[u8]>;

    /// Returns the length of the value in bytes.
    fn value_len(&self) -> usize;

    /// Appends the value to a page.
    fn put_value(&self, page: &mut BytesMut);
}

impl Entry for (Bytes, Bytes) {
    fn key(&self) -> impl AsRef<[u8]> {
        &self.0
    }

    fn value_len(&self) -> usize {
        self.1.len()
    }

    fn put_value(&self, page: &mut BytesMut) {
        page.put_slice(&self.1);
    }
}

/// A bucket with its entries, in ascending order of their keys.
#[derive(Clone, Debug)]
pub(crate) struct Bucket<E> {
    /// The bucket's name.
    pub name: &'static str,
    /// The entries; their keys are unique.
    pub entries: Vec<E>,
}

/// Lays out a file with these buckets, which must be in ascending order of their names. Pages are generated on demand.
pub(crate) fn write<E: Entry>(buckets: Vec<Bucket<E>>) -> Pages<E> {
    let leaves = buckets
        .iter()
        .map(|bucket| (bucket.name, BucketLeaves::of(&bucket.entries)));
    let writer = PageWriter::new(leaves.collect());
    let entries: Vec<Vec<E>> = buckets.into_iter().map(|bucket| bucket.entries).collect();
    Pages {
        writer,
        entries: entries.into_iter().flatten(),
    }
}

/// A file as a sequence of parts, each generated on demand.
pub struct Pages<E> {
    writer: PageWriter,
    entries: Flatten<vec::IntoIter<Vec<E>>>,
}

impl<E: Entry> Pages<E> {
    /// Size of the whole file in bytes.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.writer.size_bytes()
    }
}

impl<E: Entry> Iterator for Pages<E> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let entries: Vec<E> = self.entries.by_ref().take(self.writer.entries_of_next_part()).collect();
        self.writer.next_part(&entries)
    }
}

/// A page with its overflow pages.
struct TreeNode {
    id: u64,
    bytes: usize,
    /// The page's elements: entries in a leaf, nodes of the level below in a branch.
    elements: Range<usize>,
    first_key: Box<[u8]>,
}

impl TreeNode {
    fn pages(&self) -> u64 {
        self.bytes.div_ceil(PAGE_BYTES) as u64
    }
}

/// Adds an element to the last node of a tree level, or to a new one.
fn add_element(level: &mut Vec<TreeNode>, key: &[u8], value_len: usize) {
    let size = ELEMENT_BYTES + key.len() + value_len;
    match level.last_mut() {
        // Branches with a single child would never end, so at least two elements share a page, however long they are.
        Some(node) if node.bytes + size <= PAGE_BYTES || node.elements.len() < 2 => {
            node.elements.end += 1;
            node.bytes += size;
        }
        last => {
            let element = last.map_or(0, |node| node.elements.end);
            level.push(TreeNode {
                id: 0,
                bytes: HEADER_BYTES + size,
                elements: element..element + 1,
                first_key: key.into(),
            });
        }
    }
}

/// The distribution of a bucket's entries over pages.
#[derive(Default)]
pub(crate) struct BucketLeaves(Vec<TreeNode>);

impl BucketLeaves {
    pub(crate) fn of<E: Entry>(entries: &[E]) -> Self {
        let mut leaves = Self::default();
        entries.iter().for_each(|entry| leaves.add(entry));
        leaves
    }

    /// Makes room for the next entry.
    pub(crate) fn add(&mut self, entry: &impl Entry) {
        add_element(&mut self.0, entry.key().as_ref(), entry.value_len());
    }
}

/// The tree of one bucket.
struct BucketLayout {
    name: &'static str,
    /// Leaves first, the root last. An empty bucket has one level without nodes.
    levels: Vec<Vec<TreeNode>>,
}

impl BucketLayout {
    /// Adds the branches, and numbers all pages from `next` on.
    fn new(name: &'static str, leaves: BucketLeaves, next: &mut u64) -> Self {
        let mut levels = vec![leaves.0];
        while let Some(below) = levels.last().filter(|below| below.len() > 1) {
            let mut above = Vec::new();
            for child in below {
                add_element(&mut above, &child.first_key, 0);
            }
            levels.push(above);
        }

        for node in levels.iter_mut().flatten() {
            node.id = *next;
            *next += node.pages();
        }
        Self { name, levels }
    }

    fn root_page_id(&self) -> Option<u64> {
        Some(self.levels.last()?.first()?.id)
    }
}

/// Generates a file part by part, from the same entries that its leaves were laid out for.
pub(crate) struct PageWriter {
    layouts: Vec<BucketLayout>,
    pages: u64,
    at: PageCursor,
}

/// The next part.
#[derive(Clone, Copy)]
enum PageCursor {
    Front,
    Node { bucket: usize, level: usize, node: usize },
    End,
}

impl PageWriter {
    /// Lays out a file with these buckets, which must be in ascending order of their names.
    pub(crate) fn new(buckets: Vec<(&'static str, BucketLeaves)>) -> Self {
        // Two pages of metadata, the list of free pages, and the root bucket, whose few names fit into one page.
        let mut next = 4;
        let layouts = buckets
            .into_iter()
            .map(|(name, leaves)| BucketLayout::new(name, leaves, &mut next));
        Self {
            layouts: layouts.collect(),
            pages: next,
            at: PageCursor::Front,
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Returns how many entries [`Self::next_part`] needs. They continue from one bucket to the next.
    pub(crate) fn entries_of_next_part(&self) -> usize {
        match self.at {
            PageCursor::Node { bucket, level: 0, node } => self.layouts[bucket].levels[0][node].elements.len(),
            PageCursor::Front | PageCursor::Node { .. } | PageCursor::End => 0,
        }
    }

    /// Returns the next pages, or `None` at the end of the file.
    pub(crate) fn next_part<E: Entry>(&mut self, entries: &[E]) -> Option<Bytes> {
        match self.at {
            PageCursor::Front => {
                self.at = self.next_node(0, 0, 0);
                Some(self.header_pages())
            }
            PageCursor::Node { bucket, level, node } => {
                self.at = self.next_node(bucket, level, node + 1);
                Some(self.encode_node(bucket, level, node, entries))
            }
            PageCursor::End => None,
        }
    }

    /// The first four pages: metadata twice, no free pages, the root bucket.
    fn header_pages(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(4 * PAGE_BYTES);
        for id in [0, 1] {
            let begin = bytes.len();
            append_page_header(&mut bytes, id, META, 0, 0);
            bytes.put_u32_le(MAGIC);
            bytes.put_u32_le(VERSION);
            bytes.put_u32_le(PAGE_BYTES as u32);
            bytes.put_u32_le(0);
            // The root bucket's page and sequence, the page of the free list, the number of pages, and the transaction
            // id.
            for number in [3, 0, 2, self.pages, id] {
                bytes.put_u64_le(number);
            }
            let sum = checksum(&bytes[begin + HEADER_BYTES..]);
            bytes.put_u64_le(sum);
            debug_assert_eq!(
                bytes.len() - begin,
                HEADER_BYTES + META_BYTES,
                "the size of a description"
            );
            bytes.resize(begin + PAGE_BYTES, 0);
        }
        append_page_header(&mut bytes, 2, FREE_LIST, 0, 0);
        bytes.resize(3 * PAGE_BYTES, 0);
        let elements = self.layouts.iter().map(|layout| {
            let mut value = BytesMut::with_capacity(BUCKET_BYTES + HEADER_BYTES);
            value.put_u64_le(layout.root_page_id().unwrap_or(0));
            value.put_u64_le(0);
            if layout.root_page_id().is_none() {
                // The only page of an empty bucket is stored here.
                append_page_header(&mut value, 0, LEAF, 0, 0);
            }
            (Bytes::from_static(layout.name.as_bytes()), value.freeze())
        });
        append_leaf_page(&mut bytes, 3, 1, IS_BUCKET, &elements.collect::<Vec<_>>());
        assert_eq!(bytes.len(), 4 * PAGE_BYTES, "the names of all buckets fit into a page");
        bytes.freeze()
    }

    fn encode_node<E: Entry>(&self, bucket: usize, level: usize, node: usize, entries: &[E]) -> Bytes {
        let levels = &self.layouts[bucket].levels;
        let node = &levels[level][node];
        let mut bytes = BytesMut::with_capacity(node.pages() as usize * PAGE_BYTES);
        match level.checked_sub(1) {
            None => append_leaf_page(&mut bytes, node.id, node.pages(), 0, entries),
            Some(below) => {
                let children = &levels[below][node.elements.clone()];
                append_page_header(&mut bytes, node.id, BRANCH, children.len(), node.pages());
                let mut position = children.len() * ELEMENT_BYTES;
                for (number, child) in children.iter().enumerate() {
                    bytes.put_u32_le((position - number * ELEMENT_BYTES) as u32);
                    bytes.put_u32_le(child.first_key.len() as u32);
                    bytes.put_u64_le(child.id);
                    position += child.first_key.len();
                }
                for child in children {
                    bytes.put_slice(&child.first_key);
                }
                bytes.resize(node.pages() as usize * PAGE_BYTES, 0);
            }
        }
        bytes.freeze()
    }

    /// Returns the first node at or after this position.
    fn next_node(&self, mut bucket: usize, mut level: usize, mut node: usize) -> PageCursor {
        while let Some(layout) = self.layouts.get(bucket) {
            match layout.levels.get(level) {
                Some(nodes) if node < nodes.len() => return PageCursor::Node { bucket, level, node },
                Some(_) => (level, node) = (level + 1, 0),
                None => (bucket, level, node) = (bucket + 1, 0, 0),
            }
        }
        PageCursor::End
    }
}

/// Appends the header of a page that takes up `pages` pages; 0 stands for one.
fn append_page_header(bytes: &mut BytesMut, id: u64, flags: u16, count: usize, pages: u64) {
    bytes.put_u64_le(id);
    bytes.put_u16_le(flags);
    bytes.put_u16_le(u16::try_from(count).expect("a page holds few elements"));
    bytes.put_u32_le(pages.saturating_sub(1) as u32);
}

/// Appends a leaf page.
fn append_leaf_page<E: Entry>(bytes: &mut BytesMut, id: u64, pages: u64, flags: u32, entries: &[E]) {
    let begin = bytes.len();
    append_page_header(bytes, id, LEAF, entries.len(), pages);
    let mut position = entries.len() * ELEMENT_BYTES;
    for (number, entry) in entries.iter().enumerate() {
        let key_len = entry.key().as_ref().len();
        let value_len = entry.value_len();
        bytes.put_u32_le(flags);
        // The position is relative to the element itself.
        bytes.put_u32_le((position - number * ELEMENT_BYTES) as u32);
        bytes.put_u32_le(key_len as u32);
        bytes.put_u32_le(value_len as u32);
        position += key_len + value_len;
    }
    for entry in entries {
        bytes.put_slice(entry.key().as_ref());
        entry.put_value(bytes);
    }
    bytes.resize(begin + pages as usize * PAGE_BYTES, 0);
}
