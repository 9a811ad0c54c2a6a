//! Files of bbolt, the embedded database in which etcd stores its data.
//!
//! A file is a sequence of pages. Pages 0 and 1 hold metadata; of those with a valid checksum, the one with the higher
//! transaction id counts. Every bucket is a B+ tree, and the root bucket's values are the root pages of the others.
//! [`write()`] lays out a file from front to back, so that it can be sent while it is generated; [`File`] reads files
//! of any version of bbolt.
//!
//! Not supported: changes in place, and nested buckets, which etcd does not use.
//!
//! Source: bbolt, `internal/common/{page,meta,bucket,inode}.go`.

mod read;
mod write;

#[cfg(test)]
mod tests;

pub(crate) use read::File;
pub(crate) use read::{BoltError, ReadAt};
pub(crate) use write::Pages;
pub(crate) use write::{Bucket, Entry, write};

pub(crate) use write::{BucketLeaves, PageWriter};

/// Size of the pages that are written here. A file names its own page size.
const PAGE_BYTES: usize = 4096;
/// Length of a page's header: id, flags, number of elements, and number of overflow pages.
const HEADER_BYTES: usize = 16;
/// Length of an element in a leaf or branch page; keys and values follow all elements.
const ELEMENT_BYTES: usize = 16;
/// Length of a bucket's entry in the root bucket: root page and sequence.
const BUCKET_BYTES: usize = 16;
/// Length of the metadata in pages 0 and 1, with its checksum.
const META_BYTES: usize = 64;

const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// Flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 0x01;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// Returns the checksum of the metadata: FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
