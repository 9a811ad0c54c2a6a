//! The words for the features of tests in a search's result.

use itertools::Itertools as _;

use super::draw::TestFeature;

/// Returns the kind of a feature, and its name.
pub(super) fn feature_kind_and_name(feature: &TestFeature) -> (&'static str, String) {
    match feature {
        TestFeature::Workload(name) => ("workloads", name.clone()),
        TestFeature::Fault(name) => ("faults", name.clone()),
        TestFeature::FinalRestart => ("restarts", "at the end".to_owned()),
        TestFeature::CrashTest => ("restarts", "from the states of a crash test".to_owned()),
        TestFeature::PosixState => ("restarts", "from a state that ext4 rules out".to_owned()),
        TestFeature::HeavyLoad => ("load", "heavy".to_owned()),
        TestFeature::Trigger(name) => ("triggers", name.clone()),
        TestFeature::Setting(name) => ("settings", name.clone()),
        TestFeature::Assumes(assumption) => ("claims", assumption.key_and_description().0.replace('_', " ")),
    }
}

/// Returns a line for each kind of feature. The features are sorted, and each has a suffix.
pub(super) fn format_features_by_kind<'a>(features: impl Iterator<Item = (&'a TestFeature, String)>) -> Vec<String> {
    let named = features.map(|(feature, suffix)| (feature_kind_and_name(feature), suffix));
    let kinds = named.chunk_by(|((kind, _), _)| *kind);
    let lines = kinds
        .into_iter()
        .map(|(kind, names)| format!("{kind}: {}", names.map(|((_, name), suffix)| name + &suffix).join(", ")));
    lines.collect()
}
