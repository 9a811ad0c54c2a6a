//! The first tests of a search cover the ingredients of every shipped system and template.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use crate::reference_store::tribunal;
use crate::support::program;

/// Numbers of seeds for each system. A list takes about a second in a debug build.
const FEW_SEEDS: u64 = 2;
const MANY_SEEDS: u64 = 30;

/// The tests of `--list`, and what it says about the rest.
struct Listing {
    tests: Vec<String>,
    gaps: String,
}

fn list(dir: &Path, system: &str, flags: &str) -> Listing {
    let mut command = Command::new(program());
    command.args(["search", "--list", "--system", system]);
    let output = command.args(flags.split(' ')).current_dir(dir).output();
    let output = output.expect("the binary runs");

    let gaps = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{system}: {gaps}");
    let tests = String::from_utf8_lossy(&output.stdout);
    Listing {
        tests: tests.lines().map(str::to_owned).collect(),
        gaps,
    }
}

/// Reads the ingredients from the commands, so that this does not depend on the search's own accounts.
fn ingredients(tests: &[String]) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for test in tests {
        let (strategy, command) = test.split_once(": ").expect(test);
        let needs_own_test = ["crash-test", "heavy-load", "slow-links", "partial-partitions"].contains(&strategy);
        all.extend(needs_own_test.then(|| strategy.to_owned()));

        let words = Vec::from_iter(command.split(' ').map(|word| word.trim_matches('\'')));
        for pair in words.windows(2) {
            match *pair {
                ["--nemesis", faults] => all.extend(faults.split(',').map(str::to_owned)),
                ["--trigger", name @ ("tour" | "stall" | "crash-points")] | ["--workload" | "--etcd-flag", name] => {
                    all.insert(name.to_owned());
                }
                ["--system", system] => {
                    let options = system.split_once(':').map(|(_, options)| options.split(','));
                    all.extend(options.into_iter().flatten().map(str::to_owned));
                }
                ["--nodes", count] if strategy != "crash-test" => _ = all.insert(format!("nodes={count}")),
                ["--quorum", _] => _ = all.insert("quorum".to_owned()),
                _ => {}
            }
        }
    }
    all.remove("none");
    all
}

/// Returns the ingredients of the first eight tests of the last seed.
fn assert_covers(dir: &Path, system: &str, seeds: u64) -> BTreeSet<String> {
    let mut early = BTreeSet::new();
    for seed in 1..=seeds {
        let Listing { tests, gaps } = list(dir, system, &format!("--seed {seed}"));
        let context = format!("{system}, seed {seed}:\n{}\n{gaps}", tests.join("\n"));

        let first = ingredients(&tests[..4]);
        assert!(first.contains("tour") || gaps.contains("left out: tours"), "{context}");
        let leaves_out_crashes = gaps
            .lines()
            .any(|gap| gap.starts_with("left out: ") && gap.contains("crash tests"));
        assert!(first.contains("crash-test") || leaves_out_crashes, "{context}");

        // Only what needs a whole test may wait.
        early = ingredients(&tests[..8]);
        let later = Vec::from_iter(gaps.lines().filter(|gap| gap.starts_with("not in the first 8 tests: ")));
        for kind in ["faults: ", "claims: ", "moves: ", "quorum"] {
            assert!(!later.iter().any(|gap| gap.contains(kind)), "{kind}{context}");
        }

        // A crash test names the usual workload, which the other commands leave out.
        let crash_tests = tests.iter().filter(|test| test.starts_with("crash-test: "));
        let usual = ingredients(&Vec::from_iter(crash_tests.cloned()));
        let all = ingredients(&tests);
        for missing in all.difference(&early).filter(|one| !usual.contains(*one)) {
            let words = [
                missing.clone(),
                missing.replace('-', " "),
                missing.replace("heavy-load", "heavy"),
            ];
            let has_reason = later.iter().any(|gap| words.iter().any(|word| gap.contains(word)));
            assert!(has_reason, "{missing} in {context}");
        }

        // This takes four more lists.
        if seed % 2 == 0 {
            let shards = (1..=4).map(|shard| list(dir, system, &format!("--seed {seed} --shard {shard}/4")));
            let divided = Vec::from_iter(shards.flat_map(|listing| listing.tests.into_iter().take(3)));
            let missing = &all - &ingredients(&divided);
            assert!(missing.is_empty(), "{missing:?} in {system}:\n{}", divided.join("\n"));
        }
    }
    early
}

#[test]
fn first_tests_cover_the_bundled_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let early = assert_covers(dir.path(), "builtin", MANY_SEEDS / 3);
    for wanted in [
        "member-grow",
        "clock-jump",
        "bit-rot",
        "compact",
        "nodes=5",
        "quorum",
        "heavy-load",
    ] {
        assert!(early.contains(wanted), "{wanted}: {early:?}");
    }
}

#[test]
fn first_tests_cover_etcd() {
    if Command::new("etcd").arg("--version").output().is_err() {
        return crate::support::skip("etcd is not installed");
    }
    let dir = tempfile::tempdir().expect("a directory");
    assert!(assert_covers(dir.path(), "etcd", FEW_SEEDS).contains("--pre-vote=false"));
}

#[test]
#[ignore = "full tier: dozens of lists"]
fn first_tests_cover_every_shipped_system_file() {
    assert_covers_shipped_files(FEW_SEEDS);
}

#[test]
#[ignore = "full tier: dozens of lists"]
fn first_tests_cover_every_template() {
    assert_covers_templates(FEW_SEEDS);
}

#[test]
#[ignore = "full tier: hundreds of lists"]
fn many_seeds_cover_the_bundled_store() {
    let dir = tempfile::tempdir().expect("a directory");
    assert_covers(dir.path(), "builtin", MANY_SEEDS * 4);
}

#[test]
#[ignore = "full tier: hundreds of lists"]
fn many_seeds_cover_every_shipped_system_file() {
    assert_covers_shipped_files(MANY_SEEDS);
}

#[test]
#[ignore = "full tier: hundreds of lists"]
fn many_seeds_cover_every_template() {
    assert_covers_templates(MANY_SEEDS);
}

fn assert_covers_shipped_files(seeds: u64) {
    let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("worlds/process/systems");
    let folders = fs::read_dir(shipped)
        .expect("the systems")
        .map(|entry| entry.expect("listed").path());
    let files = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten();
    let files = files.map(|entry| entry.expect("listed").path());

    let mut count = 0;
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "toml")) {
        // A list starts nothing, so it needs none of the system's programs.
        let text = fs::read_to_string(&path).expect("readable");
        let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with("requires")));
        let dir = tempfile::tempdir().expect("a directory");
        let name = path.file_name().and_then(|name| name.to_str()).expect("a name");
        fs::write(dir.path().join(name), lines.join("\n")).expect("written");

        assert_covers(dir.path(), name, seeds);
        count += 1;
    }
    assert!(count > 10, "{count}");
}

fn assert_covers_templates(seeds: u64) {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, flags) in [
        ("python", "--lang python"),
        ("go", "--lang go"),
        ("rust", "--lang rust"),
        ("http", "--api http"),
        ("resp", "--api resp"),
        ("line", "--api line"),
        ("engine", "--embedded"),
    ] {
        tribunal(dir.path(), 0, &format!("init {name} {flags}"));
        assert_covers(dir.path(), &format!("{name}/store.toml"), seeds);
    }
}

#[test]
fn first_tests_have_the_members_clocks_and_options_that_a_file_declares() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/paxos-bugs");
    let paxos = assert_covers(&dir, "store.toml", FEW_SEEDS);
    for wanted in [
        "member-shrink",
        "snapshot_every=10",
        "nodes=5",
        "quorum",
        "set",
        "counter",
    ] {
        assert!(paxos.contains(wanted), "{wanted}: {paxos:?}");
    }
    assert!(assert_covers(&dir, "abd.toml", FEW_SEEDS).contains("clock-drift"));
}

#[test]
fn search_begins_with_what_its_baseline_lacks() {
    let dir = tempfile::tempdir().expect("a directory");
    let entry = r#"{"inherited":[{"fault":"majority-walk"},{"workload":"register"},{"trigger":"tour"},"crash-test"]}"#;
    let moves = tribunal_nemesis::walk::plan::opening_names().map(|name| format!(r#"{{"move":"{name}"}},"#));
    let entry = entry.replace('[', &format!("[{}", String::from_iter(moves)));
    let line = format!(r#"{{"format":"tribunal-search-entry","version":5,"entry":{entry}}}"#);
    fs::create_dir(dir.path().join("earlier")).expect("created");
    fs::write(dir.path().join("earlier/search.jsonl"), line + "\n").expect("written");

    let first = |flags| list(dir.path(), "builtin", flags).tests.swap_remove(0);
    assert!(first("--seed 1").starts_with("majority-walk: "));
    assert!(first("--seed 1 --baseline earlier").starts_with("mixed: "));
}
