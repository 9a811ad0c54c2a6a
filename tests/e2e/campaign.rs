//! The commands for campaigns: shards and merges, new failures, interruptions, and errors in files.
//!
//! The runs are simulated, so their results depend on the seeds and not on the machine.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;
use tribunal_history::Record as _;
use tribunal_history::campaign::{CampaignSummary, FailureStatus};
use tribunal_history::report::RunOutcome;

/// Writes a campaign file with two cases of short simulated runs, one of which may have planted bugs.
fn file(folder: &TempDir, name: &str, defects: &str) -> PathBuf {
    let defect = if defects.is_empty() {
        String::new()
    } else {
        format!("defect = \"{defects}\"\n")
    };
    let common = "world = \"simulation\"\nnodes = 3\nkeys = 3\nrate = 100\ntime-limit = \"3s\"\n";
    let text = format!(
        "name = \"test\"\nseeds = 2\n[[runs]]\n{common}[[runs]]\nname = \"planted\"\n{common}nemesis = \"none\"\n{defect}"
    );
    let path = folder.path().join(name);
    fs::write(&path, text).expect("writes");
    path
}

fn tribunal(folder: &TempDir, words: &[&str]) -> Output {
    let mut command = Command::new(crate::support::program());
    // In a job of GitHub Actions, the output would contain annotations.
    command
        .args(words)
        .current_dir(folder.path())
        .env_remove("GITHUB_ACTIONS");
    command.output().expect("the binary runs")
}

fn output_text(output: &Output) -> String {
    format!(
        "{}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

fn summary(folder: &TempDir, name: &str) -> CampaignSummary {
    CampaignSummary::load(&folder.path().join(name).join("summary.json")).expect("a summary")
}

fn failures_with_status(summary: &CampaignSummary, status: FailureStatus) -> Vec<&str> {
    let failures = summary.failures.iter().filter(|failure| failure.status == status);
    failures.map(|failure| failure.id.as_str()).collect()
}

/// Returns the results that do not depend on the time and place of the runs.
fn verdicts(summary: &CampaignSummary) -> String {
    let cases = summary.cases.iter().map(|case| {
        let properties = case.properties.iter().map(|property| (&property.id, property.verdict));
        format!(
            "{} {} {} {:?}",
            case.name,
            case.runs,
            case.failing,
            properties.collect::<Vec<_>>()
        )
    });
    let failures = summary
        .failures
        .iter()
        .map(|failure| format!("{} {}", failure.id, failure.runs));
    let parts: Vec<String> = cases.chain(failures).collect();
    format!("{:?} {}\n{}", summary.outcome, summary.exit_code, parts.join("\n"))
}

#[test]
fn merged_shards_match_unsharded_run_and_report_only_new_failures() {
    let folder = tempfile::tempdir().expect("a folder");
    file(&folder, "one.toml", "ack-before-quorum");
    let whole = tribunal(&folder, &["campaign", "one.toml", "--out", "whole"]);
    assert_eq!(whole.status.code(), Some(1), "{}", output_text(&whole));
    let first = summary(&folder, "whole");
    assert_eq!(first.outcome, RunOutcome::Violation);
    let new = failures_with_status(&first, FailureStatus::New);
    assert!(!new.is_empty() && new.iter().all(|id| !id.contains("seed")), "{new:?}");
    assert!(
        first.cases[0].failing == 0 && first.cases[1].failing == 2,
        "{}",
        verdicts(&first)
    );
    for name in ["index.html", "summary.md", "junit.xml", "campaign.json", "runs.jsonl"] {
        assert!(folder.path().join("whole").join(name).is_file(), "no {name}");
    }

    for number in 1..=3 {
        let (shard, out) = (format!("{number}/3"), format!("shard-{number}"));
        let words = [
            "campaign",
            "one.toml",
            "--shard",
            &shard,
            "--fail-on",
            "harness",
            "--out",
            &out,
        ];
        let part = tribunal(&folder, &words);
        assert_eq!(part.status.code(), Some(0), "{}", output_text(&part));
    }
    let merge = ["merge", "shard-1", "shard-2", "shard-3", "--out", "merged"];
    let merged = tribunal(&folder, &merge);
    assert_eq!(merged.status.code(), Some(1), "{}", output_text(&merged));
    let together = summary(&folder, "merged");
    assert_eq!(verdicts(&together), verdicts(&first));
    // The directories of failing runs were copied, too.
    let kept = together.failures[0].examples[0].dir.as_ref().expect("a run directory");
    assert!(folder.path().join("merged").join(kept).join("report.html").is_file());

    // Other seeds, with the same bug and another one.
    file(&folder, "two.toml", "ack-before-quorum,read-without-quorum");
    let words = [
        "campaign",
        "two.toml",
        "--block",
        "2",
        "--baseline",
        "merged",
        "--out",
        "next",
    ];
    let next = tribunal(&folder, &words);
    let second = summary(&folder, "next");
    assert_eq!(
        failures_with_status(&second, FailureStatus::Known),
        new,
        "{}",
        output_text(&next)
    );
    assert!(
        !failures_with_status(&second, FailureStatus::New).is_empty(),
        "{}",
        output_text(&next)
    );

    damaged_shards_are_named(&folder, &first);
}

/// If a shard is missing, damaged or no campaign at all, the merge names it, and merges the others.
fn damaged_shards_are_named(folder: &TempDir, whole: &CampaignSummary) {
    let lines = folder.path().join("shard-1/runs.jsonl");
    let text = fs::read_to_string(&lines).expect("lines");
    fs::write(&lines, format!("hello\n{text}")).expect("writes");
    fs::create_dir(folder.path().join("foreign")).expect("makes it");
    let merged = tribunal(
        folder,
        &[
            "merge",
            "foreign",
            "shard-1",
            "shard-3",
            "--fail-on",
            "harness",
            "--out",
            "rest",
        ],
    );
    let rest = summary(folder, "rest");
    let problems = rest.problems.join("\n");
    for expected in ["foreign", "shard 2/3 is missing", "shard-1/runs.jsonl:1: "] {
        assert!(problems.contains(expected), "{expected}: {}", output_text(&merged));
    }
    let runs = |summary: &CampaignSummary| summary.cases.iter().map(|case| case.runs).sum::<u64>();
    assert!(runs(&rest) > 0 && runs(&rest) < runs(whole));
    let nothing = tribunal(folder, &["merge", "foreign"]);
    assert_eq!(nothing.status.code(), Some(64), "{}", output_text(&nothing));
}

#[test]
fn campaign_resumes_and_rejects_unrelated_directory() {
    let folder = tempfile::tempdir().expect("a folder");
    file(&folder, "c.toml", "");
    let words = ["campaign", "c.toml", "--out", "out", "--json"];
    let first = tribunal(&folder, &words);
    let summary = CampaignSummary::from_json(&String::from_utf8_lossy(&first.stdout)).expect("a summary");
    assert_eq!(
        summary.cases.iter().map(|case| case.runs).sum::<u64>(),
        4,
        "{}",
        output_text(&first)
    );

    // As if the campaign had been killed while it wrote the last line.
    let lines = folder.path().join("out/runs.jsonl");
    let text = fs::read_to_string(&lines).expect("lines");
    fs::write(&lines, &text[..text.len() - 20]).expect("writes");
    let again = tribunal(&folder, &words);
    assert!(
        output_text(&again).contains("3 already done"),
        "{}",
        output_text(&again)
    );
    assert_eq!(fs::read_to_string(&lines).expect("lines").lines().count(), 4);

    let other = tribunal(&folder, &["campaign", "c.toml", "--block", "2", "--out", "out"]);
    assert_eq!(other.status.code(), Some(64), "{}", output_text(&other));
    assert!(
        output_text(&other).contains("its seed block is 1"),
        "{}",
        output_text(&other)
    );
    let taken = tribunal(&folder, &["campaign", "c.toml", "--out", "."]);
    assert_eq!(taken.status.code(), Some(64), "{}", output_text(&taken));
}

#[test]
fn reports_campaign_error_position_before_start() {
    let folder = tempfile::tempdir().expect("a folder");
    for (text, expected) in [
        ("[[runs]]\nworkload = \"regster\"\n", "c.toml:2:12: "),
        ("[[runs]]\nnodes = [3, 50]\n", "c.toml:2:13: "),
        ("[[runs]]\ncommand = 'bench'\n", "c.toml:2:11: unknown command"),
        ("[[runs]]\ncommand = 'quorum'\nrate = 3\n", "c.toml:3:8: "),
        ("[[runs]]\ncommand = 'explore'\nlayer = 'cor'\n", "c.toml:3:9: "),
        ("[[runs]]\nnods = 3\n", "c.toml:2:1: "),
        (
            "[[runs]]\nseed = 3\nseeds = 2\n",
            "c.toml:3:9: this table has a fixed `seed`",
        ),
        ("[[runs]]\nrepeat = 3\n", "c.toml:2:10: `repeat` needs a fixed `seed`"),
        (
            "[[runs]]\nruns-dir = \"x\"\n",
            "c.toml:2:1: runs-dir cannot be set in a campaign file",
        ),
        (
            "[[runs]]\nsystem = [\"builtin\", \"etcd:/nosuch/etcd\"]\n",
            "c.toml:2:22: ",
        ),
        (
            "[[runs]]\nworld = \"simulation\"\nsnapshot-count = 5\n",
            "c.toml:3:18: in simulation, the seed chooses",
        ),
    ] {
        fs::write(folder.path().join("c.toml"), text).expect("writes");
        let output = tribunal(&folder, &["campaign", "c.toml"]);
        assert_eq!(output.status.code(), Some(64), "{text}: {}", output_text(&output));
        assert!(
            output_text(&output).contains(expected),
            "{text}: {}",
            output_text(&output)
        );
    }
    assert!(!folder.path().join("runs").exists());
}

/// The files in `campaigns` are valid. Only the bundled store is installed here, and nothing is built.
#[test]
fn shipped_campaign_files_are_runnable() {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("campaigns");
    let mut names: Vec<String> = fs::read_dir(&files)
        .expect("the folder")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    assert_eq!(
        names,
        [
            "etcd-nightly.toml",
            "etcd-watches.toml",
            "etcd.toml",
            "nightly.toml",
            "pull-request.toml",
            "rediscover.toml"
        ]
    );
    let folder = tempfile::tempdir().expect("a folder");
    for name in names {
        let path = files.join(&name).display().to_string();
        let output = Command::new(crate::support::program())
            .current_dir(folder.path())
            .env("PATH", "")
            .env("XDG_CACHE_HOME", folder.path())
            .args(["campaign", &path, "--list"])
            .output()
            .expect("it starts");
        let (code, expected) = match name.starts_with("etcd") || name == "rediscover.toml" {
            true => (64, "3.5"),
            false => (0, ".append"),
        };
        assert_eq!(output.status.code(), Some(code), "{name}: {}", output_text(&output));
        assert!(
            output_text(&output).contains(expected),
            "{name}: {}",
            output_text(&output)
        );
    }
}

#[test]
fn campaign_fails_only_if_its_exploration_does() {
    let folder = tempfile::tempdir().expect("a folder");
    for (keys, code) in [("layer = 'basic'\nterms = 2", 0), ("defect = 'ack-before-quorum'", 1)] {
        let text = format!("seeds = 9\n[[runs]]\ncommand = 'explore'\n{keys}");
        fs::write(folder.path().join("c.toml"), text).expect("writes");
        let output = tribunal(&folder, &["campaign", "c.toml", "--out", &format!("out-{code}")]);
        assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    }

    let failure = summary(&folder, "out-1").failures.remove(0);
    assert_eq!((failure.system.as_str(), failure.runs), ("model", 1));
    let kept = failure.examples[0].dir.as_ref().expect("a run directory");
    assert!(folder.path().join("out-1").join(kept).join("report.html").is_file());
}

/// Runs the commands of a job in the shipped workflow. Returns the exit code and the output of the first.
fn run_job(folder: &TempDir, job: &str, number: u32, shard: u32) -> (i32, String) {
    let workflow = include_str!("../../docs/guide/ci/github.yml")
        .replace(">-\n          ", "")
        .replace("\n          --", " --")
        .replace("${{ matrix.shard }}", &shard.to_string());
    let (_, steps) = workflow.split_once(&format!("\n  {job}:\n")).expect("the job");
    let commands = steps
        .lines()
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.trim().strip_prefix("- run: "));

    let outputs = Vec::from_iter(commands.filter(|command| !command.starts_with("sudo ")).map(|command| {
        Command::new("sh")
            .args(["-c", &format!("tribunal() {{ \"$0\" \"$@\"; }}; {command}")])
            .arg(crate::support::program())
            .current_dir(folder.path())
            .env("GITHUB_ACTIONS", "true")
            .env("GITHUB_RUN_NUMBER", number.to_string())
            .env_remove("GITHUB_STEP_SUMMARY")
            .output()
            .expect("it runs")
    }));

    // The results become an artifact, and the next job starts without them.
    let artifacts = folder.path().join(format!("{job}s"));
    fs::create_dir_all(&artifacts).expect("created");
    fs::rename(
        folder.path().join("results"),
        artifacts.join(format!("{number}-{shard}")),
    )
    .expect("results");
    (outputs[0].status.code().expect("a code"), output_text(&outputs[0]))
}

#[test]
#[ignore = "full tier: simulates many campaigns"]
fn shipped_workflow_follows_a_bug_through_its_life() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("campaigns")).expect("created");
    let first = "defect = 'ack-before-quorum'";
    let both = "defect = 'ack-before-quorum,read-without-quorum'";

    let life = [
        ("pull-request", first, 1, "::error title=New failure"),
        ("nightly", first, 1, "New: "),
        ("pull-request", first, 0, "::warning title=Known failure"),
        ("pull-request", both, 1, "::error title=New failure"),
        ("nightly", "", 0, "too few to call it fixed"),
        ("nightly", "", 0, "Fixed: "),
        ("pull-request", first, 1, "::error title=Regressed failure"),
    ];
    for (number, (campaign, defect, code, expected)) in (1..).zip(life) {
        let settings =
            "world = 'simulation'\nseeds = 3\nnodes = 3\nkeys = 3\nrate = 50\ntime-limit = '3s'\nnemesis = 'none'";
        fs::write(
            folder.path().join(format!("campaigns/{campaign}.toml")),
            format!("[[runs]]\n{settings}\n{defect}"),
        )
        .expect("writes");

        let ended = if campaign == "nightly" {
            for shard in 1..=4 {
                let (code, output) = run_job(&folder, "shard", number, shard);
                assert_eq!(code, 0, "{output}");
            }
            let merged = run_job(&folder, "merge", number, 0);
            fs::remove_dir_all(folder.path().join("shards")).expect("removed");
            merged
        } else {
            run_job(&folder, campaign, number, 0)
        };
        assert!(
            ended.0 == code && ended.1.contains(expected),
            "step {number}: {}",
            ended.1
        );
    }
}
