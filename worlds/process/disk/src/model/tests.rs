use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::recording::{Attributes, FileAction, FileKind, FileOperation, SyncScope};

const LEVELS: [Level; 2] = [Level::Posix, Level::Ext4];

fn empty() -> DiskModel {
    let directory = tempfile::tempdir().expect("a directory");
    DiskModel::new(FileTree::load(directory.path()).expect("read"), false)
}

/// Parses `create PATH`, `mkdir PATH`, `write PATH OFFSET SIZE BYTE`, `resize PATH LENGTH`, `rename FROM TO`,
/// `delete PATH`, `sync PATH`, `datasync PATH`, `dsync PATH OFFSET SIZE`, `fail PATH` and `wait SECONDS`.
fn operation(line: &str) -> FileOperation {
    let words: Vec<&str> = line.split(' ').collect();
    let number = |index: usize| words[index].parse::<u64>().expect("a number");
    let attributes = Attributes {
        mode: 0o700,
        user: 0,
        group: 0,
    };
    let mut path = words[1].trim_matches('.');
    let mut data = Vec::new();
    let mut delay = Duration::ZERO;
    let action = match words[0] {
        "create" => FileAction::Create(FileKind::File, attributes),
        "mkdir" => FileAction::Create(FileKind::Directory, attributes),
        "write" => {
            data = vec![number(4) as u8; number(3) as usize];
            let offset = number(2);
            let is_mapped = false;
            FileAction::Write { offset, is_mapped }
        }
        "resize" => FileAction::Resize(number(2)),
        "rename" => FileAction::Rename(std::mem::replace(&mut path, words[2]).into()),
        "delete" => FileAction::Delete,
        "sync" => FileAction::Sync(SyncScope::All),
        "datasync" => FileAction::Sync(SyncScope::Data),
        "dsync" => FileAction::Sync(SyncScope::Range(number(2)..number(2) + number(3))),
        "fail" => FileAction::FailedSync,
        _ => {
            path = "";
            delay = Duration::from_secs(number(1));
            FileAction::SetAttributes(attributes)
        }
    };
    let mut operation = FileOperation::new(Path::new(path), action);
    operation.data = data;
    operation.delay = delay;
    operation
}

fn model_after(script: &str) -> DiskModel {
    let mut model = empty();
    for line in script.split("; ") {
        model.apply(&operation(line)).expect("a known path");
    }
    model
}

fn files(tree: &FileTree) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |(path, id)| (path, tree.get(id).read(0..tree.get(id).length));
    tree.files().into_iter().map(read).collect()
}

fn losses(model: &DiskModel, level: Level) -> Vec<Loss> {
    let patterns = model
        .unsynced()
        .patterns(level, 0)
        .into_iter()
        .map(|(pattern, _)| pattern);
    let patterns = patterns.chain((0..20).map(LossPattern::Random));
    patterns.map(|pattern| model.unsynced().loss(level, &pattern)).collect()
}

/// Returns true if a state of the level has this file with these runs of bytes, or lacks it if `runs` is `None`.
fn allows(script: &str, level: Level, path: &str, runs: Option<&[(usize, u8)]>) -> bool {
    let model = model_after(script);
    let wanted = runs.map(|runs| Vec::from_iter(runs.iter().flat_map(|(count, byte)| vec![*byte; *count])));
    (losses(&model, level).iter()).any(|loss| files(&model.state(loss)).get(Path::new(path)) == wanted.as_ref())
}

#[test]
fn each_filesystem_level_allows_documented_crash_states() {
    let old = "create a; write a 0 1024 1; sync a; sync .";
    type Case<'a> = (&'a str, &'a str, Option<&'a [(usize, u8)]>, [bool; 2]);
    let cases: [Case<'_>; 27] = [
        ("create b; sync a", "b", None, [true, true]),
        ("create b; write a 0 9 2; datasync a", "b", None, [true, true]),
        ("create b; write a 0 9 2; sync a", "b", None, [true, false]),
        ("write a 1024 9 2; create b; datasync a", "b", None, [true, false]),
        ("create b; write b 0 9 2", "b", Some(&[(9, 0)]), [true, false]),
        (
            "write a 8192 9 3; write a 0 9 2; dsync a 0 9",
            "a",
            Some(&[(9, 2), (1015, 1)]),
            [true, true],
        ),
        (
            "write a 8192 9 3; write a 0 9 2; dsync a 0 9",
            "a",
            Some(&[(1024, 1)]),
            [false, false],
        ),
        (
            "write a 8192 9 3; write a 0 9 2; dsync a 0 9; sync a",
            "a",
            Some(&[(9, 2), (1015, 1)]),
            [false, false],
        ),
        ("write a 1024 1024 2", "a", Some(&[(1024, 1), (512, 2)]), [true, false]),
        ("write a 1024 4096 2", "a", Some(&[(1024, 1), (3072, 2)]), [true, true]),
        ("create b; sync b", "b", None, [true, false]),
        ("create b; sync .", "b", None, [false, false]),
        ("create b; wait 6", "b", None, [true, false]),
        ("mkdir d; create d/b; sync d", "d/b", None, [true, false]),
        ("create b; write b 0 9 2; rename b a", "a", Some(&[]), [true, true]),
        ("create b; sync .; rename b a", "a", None, [false, false]),
        ("write a 0 1024 2", "a", Some(&[(512, 1), (512, 2)]), [true, true]),
        ("write a 0 1024 2; wait 31", "a", Some(&[(1024, 1)]), [true, false]),
        ("write a 1024 9 2", "a", Some(&[(1024, 1), (9, 0)]), [true, true]),
        ("resize a 0; write a 0 9 2", "a", Some(&[]), [true, true]),
        (
            "resize a 0; write a 0 9 2",
            "a",
            Some(&[(9, 2), (1015, 1)]),
            [true, false],
        ),
        (
            "create b; write b 0 4096 2; write b 4096 9 3",
            "b",
            Some(&[(4096, 0), (9, 3)]),
            [true, true],
        ),
        (
            "create b; write b 0 512 2; write b 512 9 3",
            "b",
            Some(&[(512, 0), (9, 3)]),
            [true, false],
        ),
        (
            "write a 0 9 2; write a 9 9 3",
            "a",
            Some(&[(9, 1), (9, 3), (1006, 1)]),
            [false, false],
        ),
        ("write a 0 9 2; fail a; sync a", "a", Some(&[(1024, 1)]), [true, true]),
        (
            "write a 1024 9 2; fail a; sync a",
            "a",
            Some(&[(1024, 1), (9, 0)]),
            [true, true],
        ),
        (
            "write a 0 9 2; fail a; write a 600 1 1; sync a",
            "a",
            Some(&[(1024, 1)]),
            [false, false],
        ),
    ];
    for (script, path, runs, expected) in cases {
        let allowed = LEVELS.map(|level| allows(&format!("{old}; {script}"), level, path, runs));
        assert_eq!(allowed, expected, "{script}");
    }
}

#[test]
fn describes_lost_changes() {
    let model = model_after("create log; sync .; write log 8192 4096 1; write log 12288 6 2");
    let loss = Loss::from([(0, Fate::Lost)]);
    assert_eq!(
        [model.unsynced().describe(&loss), model.unsynced().missing_sync(&loss)],
        [
            "the write to log (offset 8192, 4096 bytes) was lost",
            "The later write to log (offset 12288, 6 bytes) reached the disk. No sync of log separates them."
        ]
    );
    let model = model_after("create log; sync .; delete log; create log; write log 0 6 2");
    let loss = model.unsynced().restrict(Level::Posix, &loss);
    assert_eq!(
        model.unsynced().missing_sync(&loss),
        "No sync of the data directory follows it."
    );
}

#[test]
fn loss_after_failed_sync_reports_only_missing_bytes() {
    let model = model_after("create log; sync .; write log 0 12 1; sync log; write log 12 3 2; fail log; sync log");
    let loss = model.unsynced().loss(Level::Ext4, &LossPattern::Everything);
    assert_eq!(
        model.unsynced().describe(&loss),
        "the write to log (offset 12, 3 bytes) was lost"
    );
}

#[test]
fn modification_time_survives_crash_only_after_sync() {
    let time = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    let keeps_time = |model: &DiskModel| {
        let directory = tempfile::tempdir().expect("a directory");
        let loss = model.unsynced().loss(Level::Ext4, &LossPattern::Everything);
        model.state(&loss).save(directory.path()).expect("written");
        directory.path().join("a").metadata().expect("a file").modified().ok() == Some(time)
    };

    let mut model = model_after("create a; sync .");
    let mut touch = FileOperation::new(Path::new("a"), operation("wait 0").action);
    touch.modified = Some(time);
    model.apply(&touch).expect("a known path");
    assert!(!keeps_time(&model));

    model.apply(&operation("sync a")).expect("a known path");
    assert!(keeps_time(&model));
}

#[test]
fn lost_changes_map_to_earlier_crash_points_that_contain_them() {
    let start = "create a; create b; write a 0 9 1";
    let middle = "write b 0 9 2";
    let last = model_after(&format!("{start}; {middle}; sync .; sync a"));
    let loss = Loss::from([(0, Fate::Lost)]);
    let at = |script: &str| last.unsynced().backdate(&loss, model_after(script).unsynced());
    assert_eq!(at(&format!("{start}; {middle}")), Some(Loss::from([(3, Fate::Lost)])));
    assert_eq!(at(start), None);
}

#[test]
fn sparse_tree_round_trips_through_real_disk() {
    let model = model_after("mkdir d; create d/a; write d/a 5000 9000 7; resize d/a 1099511627776; create b");
    let directory = tempfile::tempdir().expect("a directory");
    let tree = model.state(&Loss::new());
    tree.save(directory.path()).expect("written");
    assert_eq!(FileTree::load(directory.path()).expect("read").digest(), tree.digest());
}

fn line() -> impl Strategy<Value = String> {
    let path = || prop::sample::select(&["a", "b", "d/a"][..]);
    let place = || prop_oneof![0..20_u64, 500..530_u64, 4_080..4_110_u64, Just(4_096), 0..9_000_u64];
    prop_oneof![
        3 => path().prop_map(|path| format!("create {path}")),
        8 => (path(), place(), place(), 1..=255_u8).prop_map(|(path, at, size, byte)| format!("write {path} {at} {size} {byte}")),
        2 => (path(), place()).prop_map(|(path, length)| format!("resize {path} {length}")),
        2 => (path(), path()).prop_map(|(from, to)| format!("rename {from} {to}")),
        1 => path().prop_map(|path| format!("delete {path}")),
        4 => prop::sample::select(&["a", "b", "d/a", "d", "."][..]).prop_map(|path| format!("sync {path}")),
        3 => (path(), place(), place()).prop_map(|(path, at, size)| format!("dsync {path} {at} {size}")),
        1 => path().prop_map(|path| format!("fail {path}")),
        1 => (1..40).prop_map(|seconds| format!("wait {seconds}")),
    ]
}

/// A file of the plain twin of the model.
#[derive(Default)]
struct PlainFile {
    bytes: Vec<u8>,
    /// For each byte, true if it is synced and has not changed since.
    is_safe: Vec<bool>,
    /// The pages that a failed sync has marked clean.
    dropped: Vec<usize>,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// Goal: every state keeps what was synced, and every state of `ext4` is one of `posix`. Method: random operations,
    /// also applied to plain vectors that know which bytes and names are safe.
    #[test]
    fn every_crash_state_keeps_synced_data(lines in prop::collection::vec(line(), 1..40)) {
        let mut model = model_after("mkdir d; sync .");
        // The model numbers files in the order of their creation, after the two directories.
        let mut plain = vec![PlainFile::default(), PlainFile::default()];
        let (mut names, mut safe_names) = (BTreeMap::<String, usize>::new(), BTreeMap::new());
        for line in &lines {
            let words = Vec::from_iter(line.split(' '));
            let operation = operation(line);
            let path = words[1];
            let id = names.get(words[1]).copied();
            match (words[0], id, &operation.action) {
                ("create", None, _) => {
                    names.insert(path.to_owned(), plain.len());
                    plain.push(PlainFile::default());
                    safe_names.remove(path);
                }
                ("rename", Some(id), _) if words[2] != path => {
                    names.remove(path);
                    names.insert(words[2].to_owned(), id);
                    safe_names.retain(|name, _| ![path, words[2]].contains(name));
                }
                ("delete", Some(_), _) => drop((names.remove(path), safe_names.remove(path))),
                ("sync", None, _) if [".", "d"].contains(&path) => {
                    let inside = if path == "d" { &["d/a"][..] } else { &["a", "b"] };
                    safe_names.extend(inside.iter().map(|name| (*name, names.get(*name).copied())));
                }
                ("wait", ..) => {}
                (_, Some(id), action) => {
                    let file = &mut plain[id];
                    match action {
                        FileAction::Write { .. } if operation.data.is_empty() => {}
                        FileAction::Write { offset, .. } => {
                            let range = *offset as usize..*offset as usize + operation.data.len();
                            file.bytes.resize(file.bytes.len().max(range.end), 0);
                            file.is_safe.resize(file.bytes.len(), false);
                            file.bytes[range.clone()].copy_from_slice(&operation.data);
                            file.is_safe[range.clone()].fill(false);
                            file.dropped.retain(|page| !(range.start / 4096..range.end.div_ceil(4096)).contains(page));
                        }
                        FileAction::Resize(length) => {
                            file.bytes.resize(*length as usize, 0);
                            file.is_safe.resize(*length as usize, false);
                        }
                        FileAction::FailedSync => {
                            file.dropped = Vec::from_iter((0..file.bytes.len()).filter(|at| !file.is_safe[*at]).map(|at| at / 4096));
                            file.dropped.dedup();
                        }
                        FileAction::Sync(SyncScope::Range(range)) => (range.start as usize..file.bytes.len().min(range.end as usize))
                            .for_each(|at| file.is_safe[at] |= !file.dropped.contains(&(at / 4096))),
                        FileAction::Sync(_) => (0..file.bytes.len()).for_each(|at| file.is_safe[at] |= !file.dropped.contains(&(at / 4096))),
                        _ => continue,
                    }
                }
                _ => continue,
            }
            model.apply(&operation)?;
        }
        let seen = names.iter().map(|(name, id)| (PathBuf::from(name), plain[*id].bytes.clone()));
        prop_assert!(files(&model.state(&Loss::new())) == seen.chain([("d".into(), Vec::new())]).collect());
        for level in LEVELS {
            for loss in losses(&model, level) {
                prop_assert_eq!(&model.unsynced().restrict(level, &loss), &loss);
                prop_assert_eq!(&model.unsynced().restrict(Level::Posix, &loss), &loss);
                let state = model.state(&loss);
                for (name, id) in &safe_names {
                    prop_assert_eq!(state.find(Path::new(name)), id.map(|id| id as u64), "{}", name);
                }
                for (id, file) in plain.iter().enumerate() {
                    let inode = state.get(id as u64);
                    let bytes = inode.read(0..inode.length);
                    let is_lost = |at: &usize| file.is_safe[*at] && bytes.get(*at) != Some(&file.bytes[*at]);
                    let edges = (0..file.bytes.len()).step_by(7).chain(file.bytes.len().checked_sub(1));
                    prop_assert_eq!(edges.into_iter().find(is_lost), None, "file {} with {:?}", id, loss);
                }
            }
        }
    }
}
