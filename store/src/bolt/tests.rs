use std::assert_matches;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::{Bucket, File, write};

type Entries = Vec<(Bytes, Bytes)>;

fn read(file: &[u8], bucket: &str) -> Result<Entries, super::BoltError> {
    let mut entries = Vec::new();
    File::open(file)?.for_each(bucket, |key, value| {
        entries.push((key, value));
        Ok::<(), super::BoltError>(())
    })?;
    Ok(entries)
}

fn file(buckets: Vec<Bucket<(Bytes, Bytes)>>) -> Vec<u8> {
    let pages = write(buckets);
    let size_bytes = pages.size_bytes();
    let file = pages.collect::<Vec<_>>().concat();
    assert_eq!(file.len() as u64, size_bytes);
    file
}

#[test]
fn many_small_and_few_large_values_round_trip() {
    let entry = |number: u32| {
        let len = if number.is_multiple_of(9_999) {
            20_000
        } else {
            number as usize % 9
        };
        (Bytes::copy_from_slice(&number.to_be_bytes()), Bytes::from(vec![7; len]))
    };
    let entries: Entries = (0..100_000).map(entry).collect();
    let empty = Bucket {
        name: "alarm",
        entries: Vec::new(),
    };
    let file = file(vec![
        empty,
        Bucket {
            name: "key",
            entries: entries.clone(),
        },
    ]);
    assert!(read(&file, "key").expect("it is whole") == entries);
    assert_eq!(read(&file, "alarm").expect("it is whole"), []);
    assert_eq!(read(&file, "lease").expect("it is whole"), []);
}

#[test]
fn falls_back_to_second_meta_page() {
    let entries = vec![(Bytes::from_static(b"k"), Bytes::from_static(b"v"))];
    let mut file = file(vec![Bucket {
        name: "key",
        entries: entries.clone(),
    }]);
    file[30] ^= 1;
    assert_eq!(read(&file, "key").expect("the other one is whole"), entries);
    file[4096 + 30] ^= 1;
    assert_matches!(read(&file, "key"), Err(super::BoltError::NoDatabase));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_entries_round_trip(
        entries in btree_map(vec(any::<u8>(), 1..300), vec(any::<u8>(), 0..6_000), 0..80),
    ) {
        let entries: Entries = entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        let file = file(vec![Bucket { name: "key", entries: entries.clone() }]);
        prop_assert_eq!(read(&file, "key").expect("it is whole"), entries);
    }

    #[test]
    fn reading_corrupt_database_does_not_panic(changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..20)) {
        let entry = |number: u16| (Bytes::copy_from_slice(&number.to_be_bytes()), Bytes::from(vec![1; 40]));
        let mut file = file(vec![Bucket { name: "key", entries: (0..2_000).map(entry).collect::<Entries>() }]);
        for (index, byte) in changes {
            let index = 2 * 4096 + index.index(file.len() - 2 * 4096);
            file[index] = byte;
        }
        // No checksum covers the whole file; here reading only has to end.
        let _ = read(&file, "key");
    }
}
