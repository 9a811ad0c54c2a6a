//! The names that Adya and Elle give to consistency models.

use super::Consistency;

/// Other names for models that are checked here. A history shows only what its transactions read, so it cannot tell view
/// or one-copy serializability from conflict serializability.
const ALIASES: &[(&str, Consistency)] = &[
    ("pl-1", Consistency::ReadUncommitted),
    ("pl-2", Consistency::ReadCommitted),
    ("pl-si", Consistency::SnapshotIsolation),
    ("pl-3", Consistency::Serializable),
    ("conflict-serializable", Consistency::Serializable),
    ("pl-ss", Consistency::StrictSerializable),
    ("strong-serializable", Consistency::StrictSerializable),
    ("strict-serializability", Consistency::StrictSerializable),
    ("view-serializable", Consistency::Serializable),
    ("1sr", Consistency::Serializable),
    ("strict-1sr", Consistency::StrictSerializable),
    ("session-serializable", Consistency::StrongSessionSerializable),
    ("atomic-read", Consistency::ReadAtomic),
    ("causal-cerone", Consistency::Causal),
    ("pl-2.99", Consistency::RepeatableRead),
];

/// The models of Elle that are not checked here, each between the closest weaker and stronger one that is. Source: the
/// hierarchy in Elle's `src/elle/consistency_model.clj`.
const ELLE_ONLY: [(&[&str], [&str; 2]); 9] = [
    (&["monotonic-atomic-view"], ["read-committed", "read-atomic"]),
    (
        &[
            "cursor-stability",
            "pl-cs",
            "monotonic-view",
            "pl-2l",
            "monotonic-snapshot-read",
            "pl-msr",
            "consistent-view",
            "pl-2+",
            "forward-consistent-view",
            "pl-fcv",
        ],
        ["read-committed", "snapshot-isolation"],
    ),
    (&["update-serializable", "pl-3u"], ["read-committed", "serializable"]),
    (&["rola", "update-atomic"], ["read-atomic", "snapshot-isolation"]),
    (
        &["prefix", "parallel-snapshot-isolation"],
        ["causal", "strong-session-snapshot-isolation"],
    ),
    (
        &["strong-session-read-uncommitted", "strong-session-pl-1"],
        ["read-uncommitted", "strong-session-read-atomic"],
    ),
    (
        &["strong-session-read-committed", "strong-session-pl-2"],
        ["read-committed", "strong-session-read-atomic"],
    ),
    (
        &["strong-read-uncommitted", "strong-pl-1"],
        ["read-uncommitted", "strong-snapshot-isolation"],
    ),
    (
        &["strong-read-committed", "strong-pl-2"],
        ["read-committed", "strong-snapshot-isolation"],
    ),
];

impl Consistency {
    /// Looks up a model by name or alias, in any case, also as an Elle keyword.
    pub fn named(name: &str) -> Option<Self> {
        let names = Self::ALL.into_iter().map(|model| (model.name(), model));
        let (_, model) = names
            .chain(ALIASES.iter().copied())
            .find(|(known, _)| is_spelling_of(name, known))?;
        Some(model)
    }

    /// For a model of Elle that cannot be checked, returns the closest weaker model and the closest stronger one.
    pub fn closest_to(name: &str) -> Option<[Self; 2]> {
        let is_named = |known: &&str| is_spelling_of(name, known);
        let (_, [weaker, stronger]) = ELLE_ONLY.iter().find(|(names, _)| names.iter().any(is_named))?;
        Some([Self::named(weaker)?, Self::named(stronger)?])
    }
}

fn is_spelling_of(name: &str, known: &str) -> bool {
    known.eq_ignore_ascii_case(name.trim_start_matches(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_elle_model_is_supported_or_bounded_by_supported_models() {
        for name in ELLE_ONLY.iter().flat_map(|(names, _)| *names) {
            assert!(
                Consistency::named(name).is_none() && Consistency::closest_to(name).is_some(),
                "{name}"
            );
        }
        assert_eq!(Consistency::named(":1SR"), Some(Consistency::Serializable));
        assert_eq!(Consistency::closest_to("serializable"), None);
    }
}
