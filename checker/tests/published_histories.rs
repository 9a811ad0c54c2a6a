//! Published histories get the published verdicts.
//!
//! Porcupine's histories are in `tests/data/`. Those of Knossos have their own license and are read from
//! `knossos/cas-register/{bad,good}/*.edn` in the folder that `TRIBUNAL_HISTORIES` names; if it is not set, that test
//! is skipped, or fails with `TRIBUNAL_REQUIRE_PEERS=1`.

use std::path::{Path, PathBuf};

use tribunal_checker::{HistoryVerdict, Options, check};
use tribunal_history::Outcome;
use tribunal_history::import::read_any;

fn check_file(path: &Path, specification: Option<&str>) -> HistoryVerdict {
    let imported = read_any(path).unwrap_or_else(|error| panic!("{error}"));
    let specification = specification
        .or(imported.specification)
        .unwrap_or_else(|| panic!("{}: no specification is recognised", path.display()));
    check(specification, &imported.events, &Options::default())
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Checks that the outcome is as expected, and that every finding was proved twice.
fn assert_outcome(path: &Path, specification: Option<&str>, expected: Outcome) {
    let result = check_file(path, specification);
    assert_eq!(result.outcome, expected, "{}: {}", path.display(), result.detail);
    for finding in &result.findings {
        assert!(finding.minimised.proved_again, "{}: {finding:#?}", path.display());
    }
}

#[test]
fn verdicts_match_porcupine() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/porcupine");
    let verdicts = std::fs::read_to_string(folder.join("verdicts.tsv")).expect("the list of verdicts");
    let mut counts = [0, 0];
    for line in verdicts.lines().skip(1) {
        let columns: Vec<&str> = line.split('\t').collect();
        let [file, operations, verdict] = columns.as_slice() else {
            panic!("three columns, not {line:?}");
        };
        let expected = match *verdict {
            "ok" => Outcome::Pass,
            "illegal" => Outcome::Fail,
            other => panic!("a verdict, not {other:?}"),
        };
        counts[usize::from(expected == Outcome::Pass)] += 1;
        let path = folder.join(file);
        assert_outcome(&path, None, expected);
        let counted = check_file(&path, None).operations.to_string();
        assert_eq!(counted, *operations, "{file}");
    }
    assert!(
        counts.iter().all(|count| *count > 10),
        "both verdicts are there: {counts:?}"
    );
}

#[test]
fn verdicts_match_knossos() {
    let Some(folder) = std::env::var_os("TRIBUNAL_HISTORIES") else {
        let is_required = std::env::var("TRIBUNAL_REQUIRE_PEERS").is_ok_and(|value| value == "1");
        assert!(
            !is_required,
            "TRIBUNAL_REQUIRE_PEERS is set, and TRIBUNAL_HISTORIES is not"
        );
        // The test harness would hide the output of `println!`.
        let line = b"SKIPPED: Knossos' histories, because TRIBUNAL_HISTORIES is not set\n";
        std::io::Write::write_all(&mut std::io::stderr(), line).expect("written");
        return;
    };
    let folder = PathBuf::from(folder).join("knossos/cas-register");
    for (kind, expected) in [("bad", Outcome::Fail), ("good", Outcome::Pass)] {
        let files = std::fs::read_dir(folder.join(kind)).expect("a folder of histories");
        let mut files: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
        files.sort();
        files.retain(|file| file.extension().is_some_and(|extension| extension == "edn"));
        assert!(!files.is_empty(), "no histories in {}", folder.join(kind).display());
        for file in files {
            assert_outcome(&file, Some("cas-register"), expected);
        }
    }
}
