//! `tribunal rediscover`: finds published bugs of etcd with general workloads, and checks that their fixes work.
//!
//! Each bug has a release with it and one without it. A run on the first must end in a violation of the kind that the
//! bug causes. A run on the second must show nothing, except other bugs of the table that were fixed later. Nothing
//! here knows how a bug comes about, only which workload and which faults are worth trying; for one bug these are a
//! sequence of faults in a certain order.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Finding, Report};

use super::exit::{Exit, usage};
use super::run::{RunArgs, with_progress};
use super::values::positive_duration;
use tribunal_runner::outcome::{ExitPolicy, exit_code};
use tribunal_runner::program::program;

/// A published bug.
struct Bug {
    /// The number of its issue.
    issue: u32,
    /// The effect on users.
    effect: &'static str,
    /// A release with the bug.
    affected: &'static str,
    /// A release without the bug.
    mended: &'static str,
    /// The classes of findings that show the bug; empty if any finding does.
    shows: &'static [AnomalyClass],
    /// The flags of `tribunal run` that find it.
    flags: &'static str,
}

const BUGS: [Bug; 7] = [
    Bug {
        issue: 13766,
        effect: "members differ after a crash",
        affected: "3.5.1",
        mended: "3.5.5",
        shows: &[],
        flags: "-w append --nemesis kill --nemesis-interval 3s --rate 1500 --concurrency 12n",
    },
    Bug {
        issue: 14370,
        effect: "one node loses acknowledged writes when it is killed",
        affected: "3.5.1",
        mended: "3.5.5",
        shows: &[],
        flags: "-n 1 --disk volatile --nemesis kill --nemesis-interval 3s --rate 400 --concurrency 20",
    },
    Bug {
        issue: 15220,
        effect: "a progress notification comes before the events that it covers",
        affected: "3.5.7",
        mended: "3.5.8",
        shows: &[AnomalyClass::WatchProgressAhead],
        flags: "-w watch --nemesis kill,pause,compact",
    },
    Bug {
        issue: 18089,
        effect: "a watch misses a deletion at the compacted revision",
        affected: "3.5.15",
        mended: "3.5.16",
        shows: &[
            AnomalyClass::WatchMissedEvent,
            AnomalyClass::WatchNotResumed,
            AnomalyClass::WatchSplitRevision,
        ],
        flags: "-w watch --nemesis kill,pause,compact",
    },
    Bug {
        issue: 18667,
        effect: "members differ after a transaction that one of them refused",
        affected: "3.6.17",
        mended: "3.7.4",
        shows: &[AnomalyClass::MembersDiffer],
        flags: "-w requests --nemesis none",
    },
    Bug {
        issue: 20221,
        effect: "a watch of a later revision is notified of earlier ones",
        affected: "3.5.21",
        mended: "3.5.23",
        shows: &[AnomalyClass::WatchBeforeStart],
        flags: "-w watch --nemesis kill,pause,compact",
    },
    Bug {
        issue: 20418,
        effect: "an old leader answers reads from its old state",
        affected: "3.5.23",
        mended: "3.5.30",
        shows: &[AnomalyClass::StaleRead],
        flags: "--nemesis late-acks --election-timeout 1s --op-timeout 2s --keys 1 --concurrency 2n --rate 100",
    },
];

/// Flags of `tribunal rediscover`.
#[derive(Clone, Debug, Args)]
pub struct RediscoverArgs {
    /// Issue numbers of the bugs to look for [default: all]
    #[arg(value_name = "ISSUE")]
    issues: Vec<u32>,
    /// Time limit to find each bug
    #[arg(long, default_value = "3m", value_parser = positive_duration, value_name = "TIME")]
    budget: Duration,
    /// Time for which the fixed release must not show the bug
    #[arg(long, default_value = "1m", value_parser = positive_duration, value_name = "TIME")]
    silence: Duration,
    /// Release in which to look for each bug, instead of the one in the table, such as 3.5.1, which has them all
    #[arg(long, value_name = "VERSION")]
    affected: Option<String>,
    /// Release that must not show the bug, instead of the one in the table
    #[arg(long, value_name = "VERSION")]
    mended: Option<String>,
    /// Seed of the faults and requests
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Folder for run directories
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal rediscover`. Returns 0 if each bug was found in the affected release only.
pub fn run(args: &RediscoverArgs) -> Exit {
    let known = BUGS.map(|bug| bug.issue);
    if let Some(unknown) = args.issues.iter().find(|issue| !known.contains(issue)) {
        let known = known.iter().join(", ");
        return Err(usage(anyhow!("{unknown} is not in the table; it has {known}")));
    }
    answer!("| issue | effect | found in | silent | flags |");
    answer!("|---|---|---|---|---|");
    let chosen = BUGS
        .iter()
        .filter(|bug| args.issues.is_empty() || args.issues.contains(&bug.issue));
    let mut outcome = RunOutcome::Pass;
    for bug in chosen {
        match look(args, bug)? {
            Some(true) => {}
            Some(false) => outcome = RunOutcome::Violation,
            None => return Ok(exit_code(RunOutcome::Interrupted)),
        }
    }
    Ok(exit_code(outcome))
}

/// Looks for a bug, prints its row, and returns whether it was found in the affected release only. None if interrupted.
fn look(args: &RediscoverArgs, bug: &Bug) -> anyhow::Result<Option<bool>> {
    let affected = args.affected.as_deref().unwrap_or(bug.affected);
    let mended = args.mended.as_deref().unwrap_or(bug.mended);
    let Some(report) = run_on(args, bug, affected, args.budget, true)? else {
        return Ok(None);
    };
    let found = shows(&report, bug);
    let of_it = report.findings.iter().filter(|finding| is_of(finding, bug));
    let first = of_it.map(|finding| finding.time_ns).min().unwrap_or(0);
    let found_words = match found {
        true => format!("{affected}, after {:.1} s", first as f64 / 1e9),
        false => format!(
            "not found in {affected} within {}",
            humantime::format_duration(args.budget)
        ),
    };
    // For the whole time: a later bug must not end the run before this one could show.
    let Some(report) = run_on(args, bug, mended, args.silence, false)? else {
        return Ok(None);
    };
    let classes: Vec<AnomalyClass> = report.findings.iter().map(|finding| finding.class).collect();
    let later = later_bugs(bug, mended, report.verdict.outcome, &classes);
    let silence = humantime::format_duration(args.silence);
    let silent_words = match &later {
        Some(later) if later.is_empty() => format!("{mended}, {silence}"),
        Some(later) => format!("{mended}, {silence}; it still has {}", later.iter().join(" and ")),
        None => format!("{mended}: {}", report.verdict.headline.replace('|', "/")),
    };
    answer!(
        "| [{issue}](https://github.com/etcd-io/etcd/issues/{issue}) | {} | {found_words} | {silent_words} | `{}` |",
        bug.effect,
        bug.flags,
        issue = bug.issue
    );
    Ok(Some(found && later.is_some()))
}

/// Returns the issues of the bugs that a run showed on the release that fixed `bug`, and that were fixed after it.
/// Returns `None` if the run showed anything else, or proves nothing.
fn later_bugs(bug: &Bug, release: &str, outcome: RunOutcome, classes: &[AnomalyClass]) -> Option<BTreeSet<u32>> {
    match outcome {
        RunOutcome::Pass => return Some(BTreeSet::new()),
        RunOutcome::Violation if !classes.is_empty() => {}
        _ => return None,
    }
    let numbers = |release: &str| {
        release
            .split('.')
            .map(|part| part.parse().ok())
            .collect::<Option<Vec<u32>>>()
    };
    let release = numbers(release)?;
    let is_later = |other: &&Bug| {
        other.issue != bug.issue && other.flags == bug.flags && numbers(other.mended).is_some_and(|fix| release < fix)
    };
    let cause = |class| BUGS.iter().filter(is_later).find(|other| other.shows.contains(class));
    // etcd can omit the previous value from the first events of a watch, and no release fixes that; see docs/bugs-found.md.
    let published = classes
        .iter()
        .filter(|class| **class != AnomalyClass::WatchWrongPrevious);
    published.map(|class| Some(cause(class)?.issue)).collect()
}

/// Returns true if a finding is of the kind that a bug causes.
fn is_of(finding: &Finding, bug: &Bug) -> bool {
    bug.shows.is_empty() || bug.shows.contains(&finding.class)
}

fn shows(report: &Report, bug: &Bug) -> bool {
    report.verdict.outcome == RunOutcome::Violation && report.findings.iter().any(|finding| is_of(finding, bug))
}

/// Runs a release, with `fail_fast` only until the first violation. None if it was interrupted.
fn run_on(
    args: &RediscoverArgs,
    bug: &Bug,
    version: &str,
    limit: Duration,
    fail_fast: bool,
) -> anyhow::Result<Option<Report>> {
    let own = format!(
        "--system=etcd:{version} --seed={} --time-limit={}s --no-sensitivity --name=rediscover-{}",
        args.seed,
        limit.as_secs().max(1),
        bug.issue
    );
    let words = own.split(' ').chain(bug.flags.split(' '));
    let words = words.chain(fail_fast.then_some("--fail-fast")).map(str::to_owned);
    let mut run = RunArgs::parse_words(words)?;
    run.write_into(args.runs_dir.clone());
    let plan = run.plan()?;
    say!("issue {} on etcd {version}: {} run {}", bug.issue, program(), bug.flags);
    let (report, dir) = with_progress(&plan, &ExitPolicy::default(), None)?;
    say!("{}: {}", report.verdict.headline, dir.display());
    Ok((report.verdict.outcome != RunOutcome::Interrupted).then_some(report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_each_bug_are_those_of_a_run() {
        for bug in &BUGS {
            let words = bug.flags.split(' ').map(str::to_owned);
            RunArgs::parse_words(words).unwrap_or_else(|error| panic!("{}: {error}", bug.issue));
        }
    }

    #[test]
    fn a_fixed_release_may_show_only_bugs_that_were_fixed_after_it() {
        use AnomalyClass::{StaleRead, WatchBeforeStart, WatchNotResumed, WatchProgressAhead};
        use RunOutcome::{HarnessError, Inconclusive, InsufficientCoverage, Pass, Violation};

        let bug = BUGS.iter().find(|bug| bug.issue == 15220).expect("it is in the table");
        let later =
            |release, outcome, classes: &[AnomalyClass]| later_bugs(bug, release, outcome, classes).map(Vec::from_iter);
        assert_eq!(later("3.5.8", Pass, &[]), Some(vec![]));
        let both = [WatchBeforeStart, WatchNotResumed];
        assert_eq!(later("3.5.8", Violation, &both), Some(vec![18089, 20221]));
        assert_eq!(later("3.5.16", Violation, &both[..1]), Some(vec![20221]));
        assert_eq!(later("3.5.16", Violation, &both), None, "it has the fix of 18089");
        assert_eq!(later("3.5.7", Violation, &[WatchProgressAhead]), None, "the bug itself");
        assert_eq!(
            later("3.5.23", Violation, &[AnomalyClass::WatchWrongPrevious]),
            Some(vec![]),
            "no release has a fix"
        );
        assert_eq!(later("3.5.8", Violation, &[StaleRead]), None, "no bug of watches");
        for outcome in [Violation, HarnessError, Inconclusive, InsufficientCoverage] {
            assert_eq!(later("3.5.8", outcome, &[]), None, "{outcome:?}");
        }
    }
}
