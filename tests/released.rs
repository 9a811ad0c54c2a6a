//! Calls of the libraries as programs written against earlier versions make them.

#![expect(deprecated, reason = "the former names are what is tested")]

use std::fs;
use std::path::{Path, PathBuf};

use tribunal::campaign::Defendant::Process;
use tribunal::campaign::outcome::ExitPolicy;
use tribunal::campaign::streamed::Counted;
use tribunal::campaign::{SystemUnderTest, again};
use tribunal::campaigns::folder::bring;
use tribunal::world::process::System;
use tribunal_checker::Judgement;
use tribunal_history::{Event, NodeId, Report, Select};
use tribunal_nemesis::resolve::needs_leader;

type Write =
    fn(&Path, &again::Source<'_>, (&[Event], Counted), Judgement, &ExitPolicy) -> anyhow::Result<(Report, PathBuf)>;

// These only have to compile.
const _: Write = again::write;
const _: fn(System) -> SystemUnderTest = Process;
const _: fn() = is_eq::<tribunal_store::kv::Kv>;

fn is_eq<T: Eq>() {}

#[test]
fn released_needs_leader_function_accepts_select() {
    assert!(needs_leader(&Select::Leader { otherwise: NodeId(1) }));
    assert!(!needs_leader(&Select::All));
}

#[test]
fn released_bring_function_copies_run_directory() {
    let folder = tempfile::tempdir().expect("a folder");
    let from = folder.path().join("from");
    let to = folder.path().join("new/to");
    fs::create_dir_all(from.join("nodes")).expect("created");
    fs::write(from.join("nodes/log"), "text").expect("written");
    bring(&from, &to).expect("copied");
    assert_eq!(fs::read_to_string(to.join("nodes/log")).expect("a copy"), "text");
}
