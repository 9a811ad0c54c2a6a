//! Writer of files whose buckets are known in advance.
//!
//! The first pass only adds up sizes and assigns the page ids; the second one generates the pages, in order.

use std::ops::Range;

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
pub struct Bucket<E> {
    /// The bucket's name.
    pub name: &'static str,
    /// The entries; their keys are unique.
    pub entries: Vec<E>,
}

/// Lays out a file with these buckets, which must be in ascending order of their names. Pages are generated on demand.
pub fn write<E: Entry>(buckets: Vec<Bucket<E>>) -> Pages<E> {
    // Two pages of metadata, the list of free pages, and the root bucket, whose few names fit into one page.
    let mut next = 4;
    let layouts = buckets
        .iter()
        .map(|bucket| BucketLayout::from_entries(&bucket.entries, &mut next));
    let layouts = layouts.collect();
    Pages {
        buckets,
        layouts,
        pages: next,
        at: PageCursor::Front,
    }
}

/// A page with its overflow pages.
struct TreeNode {
    id: u64,
    pages: u64,
    /// The page's elements: entries in a leaf, nodes of the level below in a branch.
    elements: Range<usize>,
    /// Index of the first entry below the node.
    first: usize,
}

/// The tree of one bucket: leaves first, the root last. Empty for an empty bucket.
struct BucketLayout {
    levels: Vec<Vec<TreeNode>>,
}

impl BucketLayout {
    fn from_entries<E: Entry>(entries: &[E], next: &mut u64) -> Self {
        let mut levels = Vec::new();
        if entries.is_empty() {
            return Self { levels };
        }
        let sizes = entries
            .iter()
            .map(|entry| entry.key().as_ref().len() + entry.value_len());
        levels.push(lay_out_tree_level(sizes, next, |element| element));
        while let Some(below) = levels.last().filter(|below| below.len() > 1) {
            let sizes = below.iter().map(|node| entries[node.first].key().as_ref().len());
            let above = lay_out_tree_level(sizes, next, |element| below[element].first);
            levels.push(above);
        }
        Self { levels }
    }

    fn root_page_id(&self) -> Option<u64> {
        Some(self.levels.last()?.first()?.id)
    }
}

/// Distributes elements with keys and values of these sizes over pages.
fn lay_out_tree_level(
    sizes: impl Iterator<Item = usize>,
    next: &mut u64,
    first: impl Fn(usize) -> usize,
) -> Vec<TreeNode> {
    let mut nodes: Vec<TreeNode> = Vec::new();
    let mut bytes = 0;
    for (element, size) in sizes.enumerate() {
        let size = ELEMENT_BYTES + size;
        match nodes.last_mut() {
            // Branches with a single child would never end, so at least two elements share a page, however long they
            // are.
            Some(node) if bytes + size <= PAGE_BYTES || node.elements.len() < 2 => {
                node.elements.end = element + 1;
                bytes += size;
            }
            _ => {
                nodes.push(TreeNode {
                    id: 0,
                    pages: 0,
                    elements: element..element + 1,
                    first: first(element),
                });
                bytes = HEADER_BYTES + size;
            }
        }
        let node = nodes.last_mut().expect("an element has a node");
        node.pages = bytes.div_ceil(PAGE_BYTES) as u64;
    }
    for node in &mut nodes {
        node.id = *next;
        *next += node.pages;
    }
    nodes
}

/// A file as a sequence of parts, each generated on demand.
pub struct Pages<E> {
    buckets: Vec<Bucket<E>>,
    layouts: Vec<BucketLayout>,
    pages: u64,
    at: PageCursor,
}

/// The next part.
#[derive(Clone, Copy)]
enum PageCursor {
    Front,
    Node { bucket: usize, level: usize, node: usize },
}

impl<E: Entry> Pages<E> {
    /// Size of the whole file in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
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
        let elements = self.buckets.iter().zip(&self.layouts).map(|(bucket, layout)| {
            let mut value = BytesMut::with_capacity(BUCKET_BYTES + HEADER_BYTES);
            value.put_u64_le(layout.root_page_id().unwrap_or(0));
            value.put_u64_le(0);
            if layout.root_page_id().is_none() {
                // The only page of an empty bucket is stored here.
                append_page_header(&mut value, 0, LEAF, 0, 0);
            }
            (Bytes::from_static(bucket.name.as_bytes()), value.freeze())
        });
        append_leaf_page(&mut bytes, 3, 1, IS_BUCKET, &elements.collect::<Vec<_>>());
        assert_eq!(bytes.len(), 4 * PAGE_BYTES, "the names of all buckets fit into a page");
        bytes.freeze()
    }

    fn encode_node(&self, bucket: usize, level: usize, node: usize) -> Bytes {
        let entries = &self.buckets[bucket].entries;
        let levels = &self.layouts[bucket].levels;
        let node = &levels[level][node];
        let mut bytes = BytesMut::with_capacity(node.pages as usize * PAGE_BYTES);
        match level.checked_sub(1) {
            None => append_leaf_page(&mut bytes, node.id, node.pages, 0, &entries[node.elements.clone()]),
            Some(below) => {
                let children = &levels[below][node.elements.clone()];
                append_page_header(&mut bytes, node.id, BRANCH, children.len(), node.pages);
                let mut position = children.len() * ELEMENT_BYTES;
                for (number, child) in children.iter().enumerate() {
                    let key_len = entries[child.first].key().as_ref().len();
                    bytes.put_u32_le((position - number * ELEMENT_BYTES) as u32);
                    bytes.put_u32_le(key_len as u32);
                    bytes.put_u64_le(child.id);
                    position += key_len;
                }
                for child in children {
                    bytes.put_slice(entries[child.first].key().as_ref());
                }
                bytes.resize(node.pages as usize * PAGE_BYTES, 0);
            }
        }
        bytes.freeze()
    }

    /// Returns the first node at or after this position.
    fn next_node(&self, mut bucket: usize, mut level: usize, mut node: usize) -> Option<PageCursor> {
        loop {
            let levels = &self.layouts.get(bucket)?.levels;
            match levels.get(level) {
                Some(nodes) if node < nodes.len() => return Some(PageCursor::Node { bucket, level, node }),
                Some(_) => (level, node) = (level + 1, 0),
                None => (bucket, level, node) = (bucket + 1, 0, 0),
            }
        }
    }
}

impl<E: Entry> Iterator for Pages<E> {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        match self.at {
            PageCursor::Front => {
                self.at = PageCursor::Node {
                    bucket: 0,
                    level: 0,
                    node: 0,
                };
                Some(self.header_pages())
            }
            PageCursor::Node { bucket, level, node } => {
                let PageCursor::Node { bucket, level, node } = self.next_node(bucket, level, node)? else {
                    return None;
                };
                self.at = PageCursor::Node {
                    bucket,
                    level,
                    node: node + 1,
                };
                Some(self.encode_node(bucket, level, node))
            }
        }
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
