//! Finds published bugs of etcd with general workloads, and checks that their fixes work.
//!
//! Each bug has a release with it and one without it. A run on the first must end in a violation of the kind that the
//! bug causes. A run on the second must show nothing, except other bugs of the table that were fixed later. Nothing
//! here knows how a bug comes about, only which workload and which faults are worth trying; for one bug these are a
//! sequence of faults in a certain order.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Report};

use crate::program::program;
use crate::{Registry, Settings, TestRunner};

/// A published bug.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Bug {
    /// The number of its issue.
    pub issue: u32,
    /// The effect on users.
    pub effect: &'static str,
    /// A release with the bug.
    pub affected: &'static str,
    /// A release without the bug.
    pub fixed: &'static str,
    /// The classes of findings that show the bug; empty if any finding does.
    pub shows: &'static [AnomalyClass],
    /// The flags of `tribunal run` that find it.
    pub flags: &'static str,
}

/// The bugs that can be searched for.
pub const BUGS: &[Bug] = &[
    Bug {
        issue: 13766,
        effect: "members differ after a crash",
        affected: "3.5.1",
        fixed: "3.5.5",
        shows: &[],
        flags: "-w append --nemesis kill --nemesis-interval 3s --rate 1500 --concurrency 12n",
    },
    Bug {
        issue: 14370,
        effect: "one node loses acknowledged writes when it is killed",
        affected: "3.5.1",
        fixed: "3.5.5",
        shows: &[],
        flags: "-n 1 --disk volatile --nemesis kill --nemesis-interval 3s --rate 400 --concurrency 20",
    },
    Bug {
        issue: 15220,
        effect: "a progress notification comes before the events that it covers",
        affected: "3.5.7",
        fixed: "3.5.8",
        shows: &[AnomalyClass::WatchProgressAhead],
        flags: "-w watch --nemesis kill,pause,compact",
    },
    Bug {
        issue: 18089,
        effect: "a watch misses a deletion at the compacted revision",
        affected: "3.5.15",
        fixed: "3.5.16",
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
        fixed: "3.7.4",
        shows: &[AnomalyClass::MembersDiffer],
        flags: "-w requests --nemesis none",
    },
    Bug {
        issue: 20221,
        effect: "a watch of a later revision is notified of earlier ones",
        affected: "3.5.21",
        fixed: "3.5.23",
        shows: &[AnomalyClass::WatchBeforeStart],
        flags: "-w watch --nemesis kill,pause,compact",
    },
    Bug {
        issue: 20418,
        effect: "an old leader answers reads from its old state",
        affected: "3.5.23",
        fixed: "3.5.30",
        shows: &[AnomalyClass::StaleRead],
        flags: "--nemesis late-acks --election-timeout 1s --op-timeout 2s --keys 1 --concurrency 2n --rate 100",
    },
];

/// The settings of a search for a bug.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Search {
    /// Time limit to find the bug.
    pub budget: Duration,
    /// Time for which the fixed release must not show the bug.
    pub silence: Duration,
    /// Seed of the faults and requests.
    pub seed: u64,
    /// Directory for run directories.
    pub runs_dir: PathBuf,
}

impl Default for Search {
    fn default() -> Self {
        Self {
            budget: Duration::from_secs(180),
            silence: Duration::from_secs(60),
            seed: 1,
            runs_dir: "runs".into(),
        }
    }
}

/// The result of a search for a bug.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Rediscovery {
    /// The time after which the affected release showed the bug, if it did.
    pub found_after: Option<Duration>,
    /// The issues of later bugs that the fixed release showed, or the headline of its run if it showed anything else.
    pub later_bugs: Result<BTreeSet<u32>, String>,
}

impl Search {
    /// Looks for a bug in the releases `affected` and `fixed`. Returns `None` if it was interrupted.
    ///
    /// # Errors
    /// Returns an error if a release is not available, or a test cannot be run.
    pub fn run(
        &self,
        bug: &Bug,
        affected: &str,
        fixed: &str,
        runner: &mut dyn TestRunner,
    ) -> anyhow::Result<Option<Rediscovery>> {
        let Some(report) = self.test(bug, affected, self.budget, true, runner)? else {
            return Ok(None);
        };
        let findings = report.findings.iter();
        let of_bug = findings.filter(|finding| bug.shows.is_empty() || bug.shows.contains(&finding.class));
        let found_after = of_bug.map(|finding| Duration::from_nanos(finding.time_ns)).min();
        let found_after = found_after.filter(|_| report.verdict.outcome == RunOutcome::Violation);
        // For the whole time: a later bug must not end the run before this one could show.
        let Some(report) = self.test(bug, fixed, self.silence, false, runner)? else {
            return Ok(None);
        };
        let classes: Vec<AnomalyClass> = report.findings.iter().map(|finding| finding.class).collect();
        Ok(Some(Rediscovery {
            found_after,
            later_bugs: later_bugs(bug, fixed, report.verdict.outcome, &classes).ok_or(report.verdict.headline),
        }))
    }

    /// Tests a release, with `fail_fast` only until the first violation. Returns `None` if it was interrupted.
    fn test(
        &self,
        bug: &Bug,
        version: &str,
        limit: Duration,
        fail_fast: bool,
        runner: &mut dyn TestRunner,
    ) -> anyhow::Result<Option<Report>> {
        let (Bug { issue, flags, .. }, seed, seconds) = (bug, self.seed, limit.as_secs().max(1));
        let all = format!(
            "--system=etcd:{version} --seed={seed} --time-limit={seconds}s --no-sensitivity --name=rediscover-{issue} {flags}"
        );
        let words = all.split(' ').chain(fail_fast.then_some("--fail-fast"));
        let mut settings = Settings::parse_words(words.map(str::to_owned))?;
        settings.write_into(self.runs_dir.clone());
        let test = settings.test(&Registry::default())?;
        runner.status(&format!("issue {issue} on etcd {version}: {} run {flags}", program()));
        let (report, dir) = runner.run(test)?;
        runner.status(&format!("{}: {}", report.verdict.headline, dir.display()));
        Ok((report.verdict.outcome != RunOutcome::Interrupted).then_some(report))
    }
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
        other.issue != bug.issue && other.flags == bug.flags && numbers(other.fixed).is_some_and(|fix| release < fix)
    };
    let cause = |class| BUGS.iter().filter(is_later).find(|other| other.shows.contains(class));
    // etcd can omit the previous value from the first events of a watch, and no release fixes that; see docs/bugs-found.md.
    let published = classes
        .iter()
        .filter(|class| **class != AnomalyClass::WatchWrongPrevious);
    published.map(|class| Some(cause(class)?.issue)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_each_bug_are_those_of_a_run() {
        for bug in BUGS {
            let words = bug.flags.split(' ').map(str::to_owned);
            Settings::parse_words(words).unwrap_or_else(|error| panic!("{}: {error}", bug.issue));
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
