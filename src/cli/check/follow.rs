//! `tribunal check --follow -`: checks a history while it is being written.

use tribunal_check::{CheckEvent, CheckMonitor as _, CheckRequest, FollowResult, HistoryCheck, HistoryInput};
use tribunal_checker::online::Violation;
use tribunal_harness::support::counted;
use tribunal_harness::support::program::program;
use tribunal_history::report::RunOutcome;
use tribunal_history::time::moment;
use tribunal_history::{Declared, FollowedSummary};
use tribunal_reports::{grouped, plural, shell_word};

use super::{CheckArgs, FileProgress, TerminalMonitor};
use crate::cli::console::{output, terminal};

/// Follows the history to its end, and returns the exit code. Prints each violation as soon as it is certain.
pub(super) fn run(args: &CheckArgs, request: &CheckRequest, progress: &FileProgress) -> anyhow::Result<u8> {
    let input = args.single_input("--follow")?;
    let monitor = TerminalMonitor::enforcing_limits(args, input.path(), progress);
    if args.check_time.is_none() {
        monitor.lift_time_limit();
    }

    let mut violations = 0;
    let result = HistoryCheck::new(&input, request, &monitor).follow(&mut |violation| {
        violations += 1;
        monitor.notify(CheckEvent::Violated(&describe_violation(violation)));
        print_violation(violation, args.json);
    })?;
    drop(monitor);

    match args.json {
        true => print_json_summary(&result, violations),
        false => print_summary(&input, &result, violations),
    }
    Ok(args.exit_policy().code(result.outcome))
}

fn print_violation(violation: &Violation, is_json: bool) {
    if is_json {
        output::print_json_record(&Declared {
            seq: violation.seq,
            time_ns: violation.time_ns,
            key: violation.key.clone(),
            operation: violation.operation.clone(),
            reason: violation.reason.sentence().to_owned(),
        });
    } else {
        answer!("{}", describe_violation(violation));
    }
}

fn print_json_summary(result: &FollowResult, violations: u64) {
    let followed = &result.followed;
    output::print_json_record(&FollowedSummary {
        specification: result.specification.clone(),
        operations: followed.operations,
        reads: followed.reads,
        keys: followed.keys as u64,
        violated: violations,
        given_up: followed.given_up as u64,
        remembered_max: followed.remembered_max as u64,
    });
}

fn print_summary(input: &HistoryInput, result: &FollowResult, violations: u64) {
    let mut lines = Vec::new();
    let check = format!("{} check --spec {}", program(), result.specification);
    if result.outcome == RunOutcome::Inconclusive {
        lines.push(format!("{}; for a full check, use: {check}", result.reason));
    }
    if violations > 0 && !input.is_pipe() {
        let path = shell_word(&input.to_string());
        lines.push(format!("for a counterexample and a report, run: {check} {path}"));
    }

    let summary = match result.outcome {
        RunOutcome::Violation if violations > 0 => "not linearizable",
        RunOutcome::Inconclusive => "no violation found",
        RunOutcome::Pass => "linearizable",
        _ => &result.reason,
    };
    let operations = plural(result.followed.operations, "operation");
    let keys = counted(result.followed.keys, "key");
    let verdict = terminal::verdict(result.outcome);
    let reads = grouped(result.followed.reads);
    let gap = result
        .gap()
        .map(|gap| format!("; not checked: {gap}"))
        .unwrap_or_default();
    lines.push(format!(
        "{verdict}  {summary}: {operations} on {keys}, of which {reads} observed a value{gap}"
    ));
    terminal::print_closing_lines(&lines.join("\n"));
}

/// Describes a violation for people who watch it happen.
pub(crate) fn describe_violation(violation: &Violation) -> String {
    format!(
        "VIOLATED at {}, event {}: {}: {}",
        moment(violation.time_ns),
        violation.seq,
        violation.operation,
        violation.reason.sentence()
    )
}
