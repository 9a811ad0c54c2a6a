//! The parts of a test that can be left untested.

use std::collections::BTreeSet;

use clap::ValueEnum;
use itertools::Itertools as _;
use tribunal_history::{Outcome, Property, PropertyClass};

use super::coverage;

/// A part of a test that a run can leave untested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Aspect {
    /// The machine cannot provide the volatile disk of the system file
    VolatileDisk,
    /// No node on a volatile disk was killed after an acknowledged write
    PowerFailure,
    /// A fault that you named never took effect
    Faults,
    /// A trigger never fired
    Triggers,
    /// Fewer than half of the crash points were tried
    CrashPoints,
    /// The leader never changed
    LeaderChange,
    /// No fault on a minority lasted as long as --max-outage
    MinorityFault,
    /// Values are missing from a queue, but indeterminate dequeues may have taken them
    LostWrites,
    /// Only `--network auto` can do without it, which never fails a run.
    #[value(skip)]
    PrivateNetwork,
}

impl Aspect {
    /// Returns the id and the title of the property, and the words for the aspect in a headline.
    fn texts(self) -> [&'static str; 3] {
        match self {
            Self::VolatileDisk => ["volatile-disk", "The volatile disk was available", "the volatile disk"],
            Self::PowerFailure => ["power-failure", "Power failures", "power failures"],
            Self::Faults => ["faults", "Every fault was tested", "some faults"],
            Self::Triggers => ["triggers", "Triggers fired", "some triggers"],
            Self::CrashPoints => ["crash-points", "Crash points tried", "some crash points"],
            Self::LeaderChange => ["leader-change", "Leadership changed", "leader changes"],
            Self::MinorityFault => [
                "minority-fault",
                "A minority was faulty for long enough",
                "availability",
            ],
            Self::LostWrites => ["lost-writes", "Lost values could be detected", "lost writes"],
            Self::PrivateNetwork => [
                "private-network",
                "The private network was available",
                "the private network",
            ],
        }
    }

    /// Returns the id of the property, which is also the value of `--allow-untested`.
    pub fn id(self) -> &'static str {
        self.texts()[0]
    }

    fn of(property: &Property) -> Option<Self> {
        let mut all = Self::value_variants().iter().copied().chain([Self::PrivateNetwork]);
        all.find(|aspect| property.class == PropertyClass::Coverage && aspect.id() == property.id)
    }

    /// Creates the property of this aspect.
    pub fn property(self, verdict: Outcome, detail: impl Into<String>) -> Property {
        let [id, title, _] = self.texts();
        coverage(id, title, verdict, detail.into())
    }

    /// Creates the property of this aspect for a run that did not exercise it.
    pub fn untested(self, is_requested: bool, detail: impl Into<String>) -> Property {
        self.property(if is_requested { Outcome::Fail } else { Outcome::Vacuous }, detail)
    }
}

/// Accepts the failures of the `allowed` aspects, and says of the others how they can be accepted.
pub(crate) fn allow(allowed: &[Aspect], properties: &mut [Property]) {
    for property in properties
        .iter_mut()
        .filter(|property| property.verdict == Outcome::Fail)
    {
        match Aspect::of(property) {
            Some(aspect) if allowed.contains(&aspect) => property.verdict = Outcome::Vacuous,
            Some(_) => property.detail += &format!(" (to accept this, use --allow-untested {})", property.id),
            None => {}
        }
    }
}

/// Returns the end of a headline that names the aspects which were not exercised; empty if all were. `faults` replaces
/// the general words for untested faults, unless it is empty.
pub(crate) fn describe_untested<'a>(properties: impl IntoIterator<Item = &'a Property>, faults: &str) -> String {
    let untested = properties
        .into_iter()
        .filter(|property| property.verdict == Outcome::Vacuous);
    let aspects: BTreeSet<Aspect> = untested.filter_map(Aspect::of).collect();
    let mut words = aspects.iter().map(|aspect| match aspect {
        Aspect::Faults if !faults.is_empty() => faults,
        _ => aspect.texts()[2],
    });
    match aspects.is_empty() {
        true => String::new(),
        false => format!("; not tested: {}", words.join(", ")),
    }
}
