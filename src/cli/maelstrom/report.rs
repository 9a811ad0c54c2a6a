//! The report of a test: its properties, the messages on the network, and their diagram.

use std::collections::BTreeMap;
use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::operation::pair_without_values;
use tribunal_history::report::{FunctionCounts, RunSummary};
use tribunal_history::{
    CauseCode, Event, Manifest, NodeId, Operation, Outcome, Property, PropertyClass, Record as _, Report,
};
use tribunal_reports::{messages_svg, plural};

use super::args::Plan;
use super::journal;
use super::judge::{self, Judged};
use super::run::{LastReads, Seen};
use tribunal_runner::RunError;
use tribunal_runner::judge::{counted, coverage, grouped, headline, property, safety, severity, troubles};
use tribunal_runner::outcome::{ExitPolicy, outcome};
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;
use tribunal_runner::run_dir::RunDir;
use tribunal_world_process::sha256_file;

/// Name of the diagram in the run directory.
const DRAWING: &str = "messages.svg";

/// Largest number of messages in the diagram before a finding, and from each end of it.
const DRAWN: usize = 60;

/// Saves the manifest of the run, so that its history can be judged again.
pub fn write_manifest(plan: &Plan, dir: &Path, started: &str) -> Result<(), RunError> {
    let workload = judge::specification(plan.workload).map_or_else(|| plan.workload.to_string(), str::to_owned);
    let system = plan.program.display().to_string();
    let manifest = Manifest {
        argv: plan.argv.clone(),
        config: BTreeMap::from([("workload".to_owned(), workload)]),
        seed: plan.seed,
        started: started.to_owned(),
        tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
        tribunal_sha256: String::new(),
        system_version: system.clone(),
        system,
        system_sha256: sha256_file(&plan.program).ok(),
        host: format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
    };
    let path = dir.join("run.json");
    manifest.save(&path).map_err(RunError::write(&path))
}

/// Judges the recorded events, and returns the report.
pub fn report(plan: &Plan, dir: &RunDir, started: &str, events: &[Event], seen: &Seen) -> Report {
    let operations = pair_without_values(events).unwrap_or_default();
    let counts = tribunal_reports::function_counts(&operations);
    let total: u64 = counts.iter().map(FunctionCounts::total).sum();
    let Judged {
        mut properties,
        findings,
    } = match seen.has_begun && total > 0 {
        true => {
            let unsettled = seen.nodes_that_are(LastReads::Unsettled);
            judge::judge(plan.workload, events, &plan.models, &unsettled.collect())
        }
        false => Judged::default(),
    };
    let guarantee = properties
        .first()
        .map_or_else(String::new, |first| format!(" · {}", first.title));
    properties.push(no_crash(seen));
    properties.push(left_out(seen));
    properties.extend(plan.availability.map(|wanted| available(wanted, &counts)));
    if plan.workload.has_final_reads() {
        properties.push(last_reads(seen));
    }
    properties.push(succeeded(&counts, &silent(&operations)));
    properties.extend(plan.partitions.map(|_| partitions(seen)));
    properties.push(network(seen, total));
    properties.push(harness(seen));
    properties.sort_by_key(|property| severity(property.verdict));

    let end_ns = events.last().map_or(0, Event::time_ns);
    let verdict = outcome(&properties, seen.is_interrupted);
    let text = headline(verdict, &properties, &findings, || {
        let faults = match seen.partitions.0 {
            0 => String::new(),
            count => format!(", under {}", counted(count as usize, "partition")),
        };
        format!(
            "{} on {}{faults}{guarantee}",
            plural(total, "operation"),
            counted(plan.nodes.len(), "node")
        )
    });
    let mut commands = vec![plan.command()];
    if judge::specification(plan.workload).is_some() {
        commands.push(format!(
            "{} check {}",
            program(),
            shell_word(&dir.path().display().to_string())
        ));
    }
    Report {
        run: RunSummary {
            name: dir.name().to_owned(),
            seed: Some(plan.seed),
            workload: plan.workload.to_string(),
            system: plan.program.display().to_string(),
            nodes: plan.nodes.len(),
            clients: plan.clients,
            defect: None,
            started: Some(started.to_owned()),
            duration_ns: end_ns,
            disk: None,
        },
        verdict: ExitPolicy::default().verdict(verdict, text),
        properties,
        findings,
        operations: counts,
        faults: tribunal_reports::fault_summaries(events, end_ns),
        leaders: Vec::new(),
        not_tried: Vec::new(),
        commands,
        files: Vec::new(),
    }
}

/// Draws the messages around the first finding, or else the first and the last ones of the run.
pub fn draw_messages(dir: &Path, report: &Report) -> Result<(), RunError> {
    let marked = report
        .findings
        .first()
        .map(|finding| finding.operations.as_slice())
        .unwrap_or_default();
    let begin = marked.iter().map(|operation| operation.invoked_ns).min();
    let end = marked.iter().filter_map(|operation| operation.completed_ns).max();
    let (span, heading) = match (begin, end) {
        (Some(begin), Some(end)) => {
            let heading = "Messages before and during the operations of the finding, which are red";
            (begin..=end, heading.to_owned())
        }
        _ => (0..=u64::MAX, format!("The first {DRAWN} messages and the last {DRAWN}")),
    };
    let path = dir.join(DRAWING);
    let messages = journal::around(dir, span, DRAWN, marked).map_err(RunError::write(dir.join(journal::FILE)))?;
    let drawing = messages_svg(&heading, &messages);
    tribunal_history::file::replace(&path, drawing.as_bytes()).map_err(RunError::write(&path))
}

fn no_crash(seen: &Seen) -> Property {
    // Nodes of one program often exit for the same reason.
    let ended = seen
        .ended
        .iter()
        .map(|ended| ((&ended.how, ended.log.trim()), ended.node));
    let mut each = ended.into_group_map().into_iter().sorted().map(|((how, log), nodes)| {
        let log = match log {
            "" => "no log".to_owned(),
            log => format!("the log ends with: {log}"),
        };
        format!("{} stopped ({how}); {log}", nodes.iter().sorted().join(", "))
    });
    let (verdict, detail) = match (seen.ended.is_empty(), seen.has_begun) {
        (true, _) => (Outcome::Pass, "none did".to_owned()),
        (false, true) => (Outcome::Fail, each.join("; ")),
        // A node that never started to work was not tested.
        (false, false) => (Outcome::Error, each.join("; ")),
    };
    safety("no-crash", "No node stops by itself", verdict, detail)
}

/// Returns the property for ignored output. Lines that are not messages and answers that nobody waits for violate no
/// guarantee: a new leader, for one, may repeat an answer of its predecessor.
fn left_out(seen: &Seen) -> Property {
    let detail = match seen.troubles.is_empty() {
        true => "nothing".to_owned(),
        false => troubles(&seen.troubles),
    };
    let title = "Ignored output of nodes";
    property("left-out", title, PropertyClass::Harness, Outcome::Pass, detail)
}

fn available(wanted: f64, counts: &[FunctionCounts]) -> Property {
    let total: u64 = counts.iter().map(FunctionCounts::total).sum();
    let ok: u64 = counts.iter().map(|count| count.ok).sum();
    let part = if total == 0 { 1.0 } else { ok as f64 / total as f64 };
    let verdict = match (total, part >= wanted) {
        (0, _) => Outcome::Vacuous,
        (_, true) => Outcome::Pass,
        (_, false) => Outcome::Fail,
    };
    let detail = format!(
        "{} of {} succeeded, and {} % were required",
        grouped(ok),
        plural(total, "operation"),
        wanted * 100.0
    );
    property(
        "availability",
        "Operations succeed",
        PropertyClass::Liveness,
        verdict,
        detail,
    )
}

fn last_reads(seen: &Seen) -> Property {
    let nodes = |wanted| seen.nodes_that_are(wanted).join(", ");
    let (silent, unsettled) = (nodes(LastReads::Silent), nodes(LastReads::Unsettled));
    let (verdict, detail) = match &seen.last_reads {
        None => (Outcome::Vacuous, "the test ended before".to_owned()),
        Some(_) if !silent.is_empty() => (Outcome::Fail, format!("no answer from {silent}")),
        Some(_) if !unsettled.is_empty() => {
            let detail = format!("{unsettled} still learned from the others, or answered late, when the time was up");
            (Outcome::Unknown, detail)
        }
        Some(_) => (Outcome::Pass, "every node answered".to_owned()),
    };
    let title = "Every node can be read after everything has healed";
    property("last-reads", title, PropertyClass::Liveness, verdict, detail)
}

/// Describes the nodes that answered none of their operations, with the number of these.
fn silent(operations: &[Operation]) -> String {
    let mut unanswered: BTreeMap<NodeId, Option<usize>> = BTreeMap::new();
    for operation in operations {
        let is_silent = operation
            .cause
            .as_ref()
            .is_some_and(|cause| cause.code == CauseCode::Timeout);
        let count = unanswered.entry(operation.node).or_insert(Some(0));
        *count = count.filter(|_| is_silent).map(|count| count + 1);
    }
    let silent = unanswered.iter().filter_map(|(node, count)| Some((node, (*count)?)));
    silent
        .map(|(node, count)| format!("; {node} answered none of {count}"))
        .collect()
}

/// Returns the property that operations of each function succeeded, with their counts and latencies.
fn succeeded(counts: &[FunctionCounts], silent: &str) -> Property {
    let mut each = counts.iter().map(|count| {
        let latency = count.latency_us.map_or_else(String::new, |latency| {
            let [median, late, most] = latency.map(|us| us as f64 / 1_000.0);
            format!(" in {median:.1} ms (median), {late:.1} ms (99 %), {most:.1} ms (most)")
        });
        let total = grouped(count.total());
        format!("{}: {} of {total}{latency}", count.function, grouped(count.ok))
    });
    let (verdict, detail) = match counts {
        [] => (Outcome::Vacuous, "no operation was sent".to_owned()),
        _ if counts.iter().all(|count| count.ok > 0) => (Outcome::Pass, each.join("; ") + silent),
        _ => (Outcome::Fail, each.join("; ") + silent),
    };
    let title = "Each kind of operation succeeded";
    coverage("operations", title, verdict, detail)
}

fn partitions(seen: &Seen) -> Property {
    let (count, stopped) = seen.partitions;
    let verdict = match stopped {
        0 => Outcome::Vacuous,
        _ => Outcome::Pass,
    };
    let detail = match count {
        0 => "the test was too short for one, or has one node; see --nemesis-interval".to_owned(),
        count => format!(
            "{} stopped {} messages",
            counted(count as usize, "partition"),
            grouped(stopped)
        ),
    };
    coverage("partitions", "Partitions stopped messages", verdict, detail)
}

fn network(seen: &Seen, operations: u64) -> Property {
    let (clients, servers) = (seen.traffic.clients, seen.traffic.servers);
    let while_working = seen.traffic_while_working;
    let a_second = (while_working.clients + while_working.servers) as f64 / seen.worked.as_secs_f64().max(0.001);
    let for_each = |messages: u64| messages as f64 / operations.max(1) as f64;
    let detail = format!(
        "{} with clients and {} between nodes, {a_second:.0} a second; for each operation {:.2}, {:.2} of them between nodes",
        grouped(clients),
        grouped(servers),
        for_each(clients + servers),
        for_each(servers)
    );
    coverage("network", "Messages", Outcome::Pass, detail)
}

fn harness(seen: &Seen) -> Property {
    let (verdict, detail) = match seen.errors.is_empty() {
        true => (Outcome::Pass, "nothing went wrong".to_owned()),
        false => (Outcome::Error, seen.errors.join("; ")),
    };
    property(
        "harness",
        "Start and test machine",
        PropertyClass::Harness,
        verdict,
        detail,
    )
}

#[cfg(test)]
mod tests {
    use super::super::workload::Workload;
    use super::*;

    #[test]
    fn availability_is_the_part_that_succeeded() {
        let counts = |ok, fail| {
            [FunctionCounts {
                function: "read".to_owned(),
                ok,
                fail,
                info: 0,
                latency_us: None,
            }]
        };
        assert_eq!(available(1.0, &counts(9, 1)).verdict, Outcome::Fail);
        assert_eq!(available(0.9, &counts(9, 1)).verdict, Outcome::Pass);
        assert_eq!(available(1.0, &counts(0, 0)).verdict, Outcome::Vacuous);
        assert_eq!(succeeded(&counts(0, 3), "").verdict, Outcome::Fail);
    }

    #[test]
    fn workloads_of_the_checker_have_a_specification_that_exists() {
        let known = tribunal_checker::specifications();
        for workload in <Workload as clap::ValueEnum>::value_variants() {
            let name = judge::specification(*workload);
            assert!(
                name.is_none_or(|name| known.iter().any(|known| known.name == name)),
                "{workload}"
            );
        }
    }
}
