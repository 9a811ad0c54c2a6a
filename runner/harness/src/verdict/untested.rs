//! The gaps in a test's coverage: how `--allow-untested` accepts them, and how a headline names them.

use clap::ValueEnum;
use itertools::Itertools as _;
use tribunal_history::Outcome;

use super::Assessed;
use super::{BuiltInProperty, Excuse};

/// A value of `--allow-untested`. Its name is the ID of a coverage property, which
/// `docs/reference/properties.md` explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CoverageGap {
    VolatileDisk,
    PowerFailure,
    Faults,
    FaultsEffective,
    Triggers,
    CrashPoints,
    Recordings,
    LeaderChange,
    MinorityFault,
    Quorum,
    Upgraded,
    Audited,
    WholeRun,
    LostWrites,
    Concurrency,
    Swaps,
    Exercised,
    Workloads,
    Cases,
    Statuses,
    Replicas,
    Interruptions,
}

impl CoverageGap {
    /// Returns its property, and its words in a headline.
    fn property_and_label(self) -> (BuiltInProperty, &'static str) {
        match self {
            Self::VolatileDisk => (BuiltInProperty::VolatileDisk, "the volatile disk"),
            Self::PowerFailure => (BuiltInProperty::PowerFailure, "power failures"),
            Self::Faults => (BuiltInProperty::Faults, "some faults"),
            // `faults` names the same ones.
            Self::FaultsEffective => (BuiltInProperty::FaultsEffective, ""),
            Self::Triggers => (BuiltInProperty::Triggers, "some triggers"),
            Self::CrashPoints => (BuiltInProperty::CrashPoints, "some crash points"),
            Self::Recordings => (BuiltInProperty::Recordings, "the end of the workload"),
            Self::LeaderChange => (BuiltInProperty::LeaderChange, "leader changes"),
            Self::MinorityFault => (BuiltInProperty::MinorityFault, "availability"),
            Self::Quorum => (BuiltInProperty::QuorumProbes, "the quorum"),
            Self::Upgraded => (BuiltInProperty::Upgraded, "the upgrade of some nodes"),
            Self::Audited => (BuiltInProperty::Audited, "the data of some upgraded nodes"),
            Self::WholeRun => (BuiltInProperty::WholeRun, "what follows a failure"),
            Self::LostWrites => (BuiltInProperty::LostWrites, "lost writes"),
            Self::Concurrency => (BuiltInProperty::Concurrency, "concurrency"),
            Self::Swaps => (BuiltInProperty::Swaps, "swaps"),
            Self::Exercised => (BuiltInProperty::Exercised, "the workload's guarantees"),
            Self::Workloads => (BuiltInProperty::Workloads, "some workloads"),
            Self::Cases => (BuiltInProperty::Cases, "some cases"),
            Self::Statuses => (BuiltInProperty::Statuses, "the status of some nodes"),
            Self::Replicas => (BuiltInProperty::Replicas, "the replicas' data"),
            Self::Interruptions => (BuiltInProperty::Interruptions, "some interruptions"),
        }
    }

    pub fn id(self) -> &'static str {
        self.property_and_label().0.id()
    }

    pub(crate) fn from_property(property: &Assessed) -> Option<Self> {
        Self::value_variants()
            .iter()
            .copied()
            .find(|gap| gap.property_and_label().0.matches(property))
    }
}

/// Accepts the `allowed` gaps, and says of the others how they can be accepted.
pub fn allow_coverage_gaps(allowed: &[CoverageGap], properties: &mut [Assessed]) {
    for property in properties.iter_mut().filter(|one| one.verdict() == Outcome::Fail) {
        let Some(gap) = CoverageGap::from_property(property) else {
            continue;
        };

        property.mark_allowable();
        if allowed.contains(&gap) {
            property.excuse(Excuse::Allowed);
        }
    }
}

/// Returns the end of a headline that names what was not tested, or nothing if all was. `faults` replaces the general
/// words for untested faults, unless it is empty.
pub fn describe_untested<'a>(properties: impl IntoIterator<Item = &'a Assessed>, faults: &str) -> String {
    let untested = properties.into_iter().filter(|one| one.verdict() == Outcome::Vacuous);
    let untested = untested.collect_vec();

    let never_required = [
        (BuiltInProperty::CompareAndSet, "compare-and-set"),
        (BuiltInProperty::EveryFunction, "a function that never succeeded"),
        (BuiltInProperty::ResponseRules, "reads that match no rule"),
        (BuiltInProperty::WholeCluster, "more than one node"),
        (BuiltInProperty::BareQuorum, "recovery by a bare quorum"),
        (BuiltInProperty::Followers, "the followers"),
        (BuiltInProperty::FollowerReads, "reads on followers"),
        (BuiltInProperty::WithinLimits, "defaults that exceed your limits"),
        (BuiltInProperty::PrivateNetwork, "the private network"),
        (BuiltInProperty::CrashTests, "crash states"),
        (BuiltInProperty::Tours, "tours of catch-ups and leader changes"),
        (BuiltInProperty::HeavyLoad, "heavy load"),
        (BuiltInProperty::SlowLinks, "slow links"),
        (BuiltInProperty::PartialPartitions, "partial partitions"),
        (BuiltInProperty::Declarations, "some faults that the file declares"),
        (BuiltInProperty::Ingredients, "some other ingredients"),
    ];
    let all = CoverageGap::value_variants()
        .iter()
        .map(|gap| gap.property_and_label())
        .chain(never_required);
    let named = all.filter(|(built_in, words)| !words.is_empty() && untested.iter().any(|one| built_in.matches(one)));
    let mut words = named.map(|(built_in, words)| match built_in {
        BuiltInProperty::Faults if !faults.is_empty() => faults,
        _ => words,
    });
    match words.join(", ").as_str() {
        "" => String::new(),
        words => format!("; not tested: {words}"),
    }
}
