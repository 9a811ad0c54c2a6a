//! The same recorded observations get the same verdict from every command. `tests/e2e/crash/matrix.rs` has the same rows on
//! processes.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tribunal_history::campaign::{CampaignPlan, CampaignRun, Shard};
use tribunal_history::{Event, Manifest, NodeId, Outcome, PropertyClass, Record as _, Report, Schedule};
use tribunal_workload::{Counts, NodeProgress};
use tribunal_world_process::SystemFile;

use super::evaluate::{HistoryChecks, evaluate_execution};
use super::execute::ExecutionRecord;
use super::finding::CrashFinding;
use super::properties::properties;
use super::properties::tests::sufficient_results;
use super::recover::replica_comparison_result;
use super::symptom::{EXITS, Symptom};
use super::{ADMISSION_TIME_MIN, time_needed_by_new_worker};
use crate::batch::earlier::tests::failures;
use crate::batch::plan::runs;
use crate::batch::results::Results;
use crate::batch::summary::Comparison;
use crate::batch::summary::tests as campaign;
use crate::checks::history::CheckedHistory;
use crate::checks::load::MachineLoad;
use crate::checks::observations::Observations;
use crate::checks::replica_dumps::tests::node_dumps;
use crate::checks::run::FinishedRun;
use crate::checks::streamed::HistoryCounts;
use crate::commands::campaigns::Shards;
use crate::commands::search::summary::SearchSummary;
use crate::config::extensions::Extensions;
use crate::config::resolve::tests::resolved_with;
use crate::config::spec::RunSpec;
use crate::output::recheck;
use crate::output::report::evaluate_run;
use crate::verdict::BuiltInProperty;
use crate::verdict::outcome::{ExitPolicy, PropertySum, decide, exit_code};

/// Each behavior with its exit code, and the property that fails in a run.
const ROWS: [(&str, u8, &str); 12] = [
    ("correct", 0, ""),
    ("lost-write", 1, "durability"),
    ("stale-read", 1, "linearizable"),
    ("false-mismatch", 1, "conditions"),
    ("crash", 1, "no-crash"),
    ("stuck", 1, "progress-after-heal"),
    ("diverging", 1, "members-agree"),
    ("forbidden-line", 1, "log-never-CORRUPT"),
    ("failed-assertion", 1, "assertion-sorted"),
    ("garbage", 3, "response-rules"),
    ("dead-function", 3, "exercised"),
    ("silent", 3, "exercised"),
];

const FAILED_ASSERTION: &str =
    r#"{"antithesis_assert":{"assert_type":"always","message":"sorted","hit":true,"must_hit":true,"condition":false}}"#;

struct Recorded {
    spec: RunSpec,
    events: Vec<Event>,
    seen: Observations,
    dir: TempDir,
}

fn spec(nodes: u16) -> RunSpec {
    let path = Path::new("/toy/store.toml");
    let text = "node.command = 'server'\nclient.api = 'resp'\nlogs.never = ['CORRUPT']";
    let file = SystemFile::parse(path, path, text).expect("a system file");
    let extensions = Extensions::parse(&file, text, &[]).expect("valid patterns");

    let flags = [
        "--nemesis=none",
        "--min-ok=1",
        "--no-sensitivity",
        &format!("--nodes={nodes}"),
    ];
    let spec = resolved_with(extensions, &flags, |machine| {
        let functions = ["read", "write", "cas"].map(str::to_owned);
        machine.system.has_declared_client = true;
        machine.system.functions = [("register".to_owned(), functions.into())].into();
    });
    spec.expect("valid flags")
}

fn history(behavior: &str) -> Vec<Event> {
    let read = r#"0 n1 read {"key":"k"}"#;
    let swap = r#"0 n1 cas {"key":"k","expect":1,"value":2}"#;
    let mut lines = vec![
        "safety",
        read,
        "0 ok null",
        r#"0 n1 write {"key":"k","value":1}"#,
        "0 ok null",
    ];
    match behavior {
        "stale-read" => lines.extend([read, "0 ok null"]),
        "false-mismatch" => lines.extend([swap, "0 fail 22"]),
        "garbage" => lines.extend([read, "0 garbage"]),
        "dead-function" => lines.extend([swap, "0 fail 11"].repeat(20)),
        _ => {}
    }
    let last = if behavior == "lost-write" {
        "0 ok null"
    } else {
        "0 ok 1"
    };
    lines.extend(["liveness", read, last, "final", read, last]);
    crate::checks::servers::tests::events(&lines)
}

impl Recorded {
    fn new(behavior: &str, nodes: u16) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node = dir.path().join("nodes/n1");
        let log = match behavior {
            "forbidden-line" => "CORRUPT\n",
            "silent" => "",
            _ => "ready\n",
        };
        fs::create_dir_all(&node).expect("created");
        fs::write(node.join("log"), log).expect("written");
        if behavior == "failed-assertion" {
            fs::write(
                node.join(tribunal_world_process::cluster::ASSERTIONS_PREFIX),
                FAILED_ASSERTION,
            )
            .expect("written");
        }

        let served = (behavior != "stuck").then_some(Duration::ZERO);
        let progress = NodeProgress {
            node: NodeId(1),
            write_after: served,
            read_after: served,
            counts: Counts::default(),
            stall: Duration::ZERO,
        };
        let last_replica = if behavior == "diverging" { "2" } else { "1" };
        let spec = spec(nodes);
        let seen = Observations {
            started: true,
            output: spec.checks.extensions.read_node_output(dir.path()),
            progress: Some(vec![progress]),
            unexpected_exits: Vec::from_iter((behavior == "crash").then(|| "n1 exited".to_owned())),
            holdings: (nodes > 1).then(|| node_dumps([&["1"], &["1"], &[last_replica]])),
            ..Observations::default()
        };
        Self {
            spec,
            events: history(behavior),
            seen,
            dir,
        }
    }

    fn run(&self) -> Report {
        let finished = FinishedRun {
            spec: &self.spec,
            schedule: &Schedule::default(),
            seen: &self.seen,
            load: &MachineLoad::default(),
        };
        let checked = CheckedHistory::check_in_memory(&self.spec, &self.events);
        evaluate_run(finished, checked, String::new(), Vec::new())
            .render(&ExitPolicy::default(), crate::output::Sources::default())
            .report
    }

    fn check(&self, run: &Report) -> u8 {
        let dir = self.dir.path();
        run.save(&dir.join("report.json")).expect("saved");
        let manifest = Manifest {
            argv: Vec::new(),
            config: [].into(),
            seed: 1,
            started: String::new(),
            tribunal_version: String::new(),
            tribunal_sha256: String::new(),
            system: String::new(),
            system_version: String::new(),
            system_sha256: None,
            host: String::new(),
        };
        let source = recheck::Source {
            history: &dir.join("history.jsonl"),
            specification: "register",
            initial: None,
            manifest: Some(&manifest),
            sensitivity: None,
            stamp: "now",
        };

        let verdict = tribunal_checker::check("register", &self.events, &Default::default()).expect("a valid history");
        let history = (&self.events[..], HistoryCounts::of(&self.events));
        let (report, _) = recheck::write(
            dir,
            &source,
            history,
            vec![verdict],
            Default::default(),
            &ExitPolicy::default(),
        )
        .expect("a report");
        report.verdict.exit_code
    }

    /// Returns the exit code of a crash test in which every other execution was fine.
    fn crash_test(self) -> u8 {
        let exit = self.seen.unexpected_exits.first().map(|exit| Symptom::new(EXITS, exit));
        let divergence = self
            .seen
            .holdings
            .and_then(|dumps| replica_comparison_result(&dumps.assess(), true).err());
        let execution = ExecutionRecord {
            was_ready: true,
            progress: self.seen.progress,
            symptom: exit.or(divergence),
            ..ExecutionRecord::default()
        };
        let output = self.spec.checks.extensions.read_node_output(self.dir.path());
        let verdict =
            evaluate_execution(&self.spec, &execution, &self.events, HistoryChecks::All, &output).expect("no error");

        let mut results = sufficient_results();
        results.totals.output.add(output);
        results.totals.responses.add(verdict.responses);
        results.findings.extend(
            verdict
                .symptom
                .map(|symptom| CrashFinding::new(symptom, "later", "", "", Vec::new())),
        );
        exit_code(decide(&properties(&results, &self.spec, Vec::new()), false))
    }
}

fn repeat_of(run: &Report) -> u8 {
    let mut sum = PropertySum::default();
    for _ in 0..2 {
        sum.add_repetition(run.verdict.outcome, &run.properties);
    }
    exit_code(sum.outcome())
}

/// Stores the same run under each seed of a shard.
fn stored_results(run: &Report, shard: Shard) -> (TempDir, Results) {
    let dir = tempfile::tempdir().expect("a directory");
    let plan = CampaignPlan {
        shard,
        ..campaign::plan(&[])
    };
    let mut results = Results::open(dir.path(), plan.clone()).expect("an empty directory");
    for (_, seed) in runs(&plan) {
        let stored = CampaignRun {
            outcome: run.verdict.outcome,
            properties: run.properties.clone(),
            failures: failures(run, "none"),
            ..campaign::run(seed, &[], Outcome::Pass)
        };
        results
            .append(&crate::batch::earlier::read_run(&stored))
            .expect("written");
    }
    (dir, results)
}

fn exit_code_of(results: &Results, search: Option<&mut SearchSummary>) -> u8 {
    let comparison = Comparison {
        baseline: None,
        only_new: false,
        today: "2026-12-21",
        policy: &ExitPolicy::default(),
    };
    let summary = results.write_summary(&comparison, false, search.map(|search| search as _));
    summary.expect("a summary").0.exit_code
}

fn campaign_of(run: &Report) -> u8 {
    exit_code_of(&stored_results(run, Shard::WHOLE).1, None)
}

fn merged_shards_of(run: &Report) -> u8 {
    let shards = [1, 2].map(|number| {
        let (dir, results) = stored_results(run, Shard { number, of: 2 });
        results.mark_finished().expect("written");
        exit_code_of(&results, None);
        dir
    });
    let paths = shards.each_ref().map(|dir| dir.path().to_owned());
    let out = tempfile::tempdir().expect("a directory");
    let found = Shards::find(&paths).expect("two shards");
    let mut merged = Results::open(out.path(), found.plan()).expect("an empty directory");
    merged.merge(found).expect("merged");
    exit_code_of(&merged, None)
}

fn search_of(run: &Report) -> u8 {
    exit_code_of(
        &stored_results(run, Shard::WHOLE).1,
        Some(&mut SearchSummary::new(Vec::new())),
    )
}

#[test]
fn every_command_gives_the_same_verdict() {
    for (behavior, code, id) in ROWS {
        let recorded = Recorded::new(behavior, 3);
        let run = recorded.run();
        let has_failed = run
            .properties
            .iter()
            .any(|one| one.id == id && one.verdict == Outcome::Fail);
        assert_eq!(has_failed, code != 0, "{behavior}: {:#?}", run.properties);

        let codes = [
            run.verdict.exit_code,
            repeat_of(&run),
            campaign_of(&run),
            merged_shards_of(&run),
            search_of(&run),
            recorded.check(&run),
            recorded.crash_test(),
        ];
        assert_eq!(codes, [code; 7], "{behavior}");

        // A single node has no replica to differ from.
        let alone = if behavior == "diverging" { 0 } else { code };
        assert_eq!(Recorded::new(behavior, 1).crash_test(), alone, "{behavior}");
    }
}

#[test]
fn every_promise_has_a_row_or_belongs_to_one_command() {
    use BuiltInProperty as Property;

    for &(property, _) in Property::ALL
        .iter()
        .filter(|(_, class)| *class != PropertyClass::Coverage)
    {
        let id = match property {
            // They need the faults of a run.
            Property::Followers
            | Property::Quorum
            | Property::MaxOutage
            | Property::SlowLinks
            | Property::PartialPartitions
            | Property::Retries
            | Property::OneLeader
            | Property::FollowersCatchUp
            | Property::SuccessRate => continue,
            // They need the bundled store's evidence, or the simulator.
            Property::QuorumDurability | Property::ProtocolInvariant | Property::NoPanic => continue,
            // They are the experiments of `crash-test`, `quorum` and `explore`.
            Property::CrashRecovery
            | Property::MajorityRecall
            | Property::ModelInvariant
            | Property::StoreFollowsModel
            | Property::EvidenceExplained => continue,
            Property::Consistency => "linearizable",
            _ => property.id(),
        };
        assert!(
            ROWS.iter().any(|row| row.1 == 1 && row.2 == id),
            "{property:?} needs a row"
        );
    }
}

#[test]
fn worker_admission_time_exceeds_tour_duration() {
    let slow_tour = Duration::from_secs(280);
    assert!(time_needed_by_new_worker(slow_tour) > slow_tour);
    assert_eq!(time_needed_by_new_worker(Duration::from_secs(5)), ADMISSION_TIME_MIN);
}
