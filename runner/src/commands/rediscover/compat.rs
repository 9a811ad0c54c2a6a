//! The table of etcd's bugs in the form in which it was first released.

use tribunal_history::AnomalyClass;

use super::{Case, Rediscovery, Search};
use crate::commands::TestRunner;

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

/// Seven bugs of etcd. [`Case::built_in`] has these and those of other stores.
pub const BUGS: &[Bug] = &[
    Bug {
        issue: 13766,
        effect: "members differ after a crash",
        affected: "3.5.1",
        fixed: "3.5.5",
        shows: &[AnomalyClass::MembersDiffer, AnomalyClass::IncompatibleOrder],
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

impl Search {
    /// Looks for a bug in the etcd releases `affected` and `fixed`. Returns `None` if it was interrupted.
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
        let all = Case::built_in();
        let case = all.iter().find(|case| case.name == format!("etcd-{}", bug.issue));
        let mut case = case.expect("the file has every bug of the table").clone();
        case.set_releases(Some(affected), Some(fixed));
        self.check(&case, &all, runner)
    }
}

#[test]
fn built_in_cases_include_every_legacy_bug() {
    let all = Case::built_in();
    for bug in BUGS {
        let case = all.iter().find(|case| case.name == format!("etcd-{}", bug.issue));
        let case = case.expect("it is in the file");
        assert_eq!(case.affected, Some(format!("etcd:{}", bug.affected)));
        assert_eq!(case.fixed, Some(format!("etcd:{}", bug.fixed)));
        assert_eq!(case.shows, bug.shows);
    }
}
