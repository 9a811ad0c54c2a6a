//! The gaps in a test's coverage: how `--allow-untested` accepts them, and how a headline names them.

use clap::ValueEnum;
use itertools::Itertools as _;
use tribunal_history::{Outcome, Property};

use super::BuiltIn;

/// A value of `--allow-untested`. Its name is the ID of a coverage property, which
/// `docs/concepts/what-a-pass-means.md` explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Gap {
    VolatileDisk,
    PowerFailure,
    Faults,
    FaultsEffective,
    Triggers,
    CrashPoints,
    Recordings,
    LeaderChange,
    MinorityFault,
    LostWrites,
    Concurrency,
    Swaps,
    Exercised,
    Workloads,
    Cases,
}

impl Gap {
    /// Returns its property, and its words in a headline.
    fn row(self) -> (BuiltIn, &'static str) {
        match self {
            Self::VolatileDisk => (BuiltIn::VolatileDisk, "the volatile disk"),
            Self::PowerFailure => (BuiltIn::PowerFailure, "power failures"),
            Self::Faults => (BuiltIn::Faults, "some faults"),
            // `faults` names the same ones.
            Self::FaultsEffective => (BuiltIn::FaultsEffective, ""),
            Self::Triggers => (BuiltIn::Triggers, "some triggers"),
            Self::CrashPoints => (BuiltIn::CrashPoints, "some crash points"),
            Self::Recordings => (BuiltIn::Recordings, "the end of the workload"),
            Self::LeaderChange => (BuiltIn::LeaderChange, "leader changes"),
            Self::MinorityFault => (BuiltIn::MinorityFault, "availability"),
            Self::LostWrites => (BuiltIn::LostWrites, "lost writes"),
            Self::Concurrency => (BuiltIn::Concurrency, "concurrency"),
            Self::Swaps => (BuiltIn::Swaps, "swaps"),
            Self::Exercised => (BuiltIn::Exercised, "the workload's guarantees"),
            Self::Workloads => (BuiltIn::Workloads, "some workloads"),
            Self::Cases => (BuiltIn::Cases, "some cases"),
        }
    }

    pub fn id(self) -> &'static str {
        self.row().0.id()
    }

    pub fn of(property: &Property) -> Option<Self> {
        Self::value_variants()
            .iter()
            .copied()
            .find(|gap| gap.row().0.is(property))
    }
}

/// Accepts the `allowed` gaps, and says of the others how they can be accepted.
pub(crate) fn allow(allowed: &[Gap], properties: &mut [Property]) {
    for property in properties.iter_mut().filter(|one| one.verdict == Outcome::Fail) {
        let Some(gap) = Gap::of(property) else { continue };

        // A batch applies its own flag to properties that a run has already explained.
        let hint = format!(" (to accept this, use --allow-untested {})", gap.id());
        property.detail = property.detail.replace(&hint, "");
        if allowed.contains(&gap) {
            property.verdict = Outcome::Vacuous;
        } else {
            property.detail += &hint;
        }
    }
}

/// Returns the end of a headline that names what was not tested, or nothing if all was. `faults` replaces the general
/// words for untested faults, unless it is empty.
pub(crate) fn describe_untested<'a>(properties: impl IntoIterator<Item = &'a Property>, faults: &str) -> String {
    let untested = properties.into_iter().filter(|one| one.verdict == Outcome::Vacuous);
    let untested = untested.collect_vec();

    let never_required = [
        (BuiltIn::CompareAndSet, "compare-and-set"),
        (BuiltIn::ResponseRules, "reads that match no rule"),
        (BuiltIn::BareQuorum, "recovery by a bare quorum"),
        (BuiltIn::Followers, "the followers"),
        (BuiltIn::PrivateNetwork, "the private network"),
    ];
    let all = Gap::value_variants().iter().map(|gap| gap.row()).chain(never_required);
    let named = all.filter(|(built_in, words)| !words.is_empty() && untested.iter().any(|one| built_in.is(one)));
    let mut words = named.map(|(built_in, words)| match built_in {
        BuiltIn::Faults if !faults.is_empty() => faults,
        _ => words,
    });
    match words.join(", ").as_str() {
        "" => String::new(),
        words => format!("; not tested: {words}"),
    }
}
