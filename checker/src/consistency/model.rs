//! The open list of consistency models.

use std::fmt;

use super::Consistency;

/// Any model that a history can be checked against; see [`check_under`](crate::check::check_under).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConsistencyModel {
    /// One of the models that [`Options`](crate::Options) can name.
    Basic(Consistency),
    /// Read committed, and a transaction that sees one write of another sees all of them (Bailis et al. 2014).
    ReadAtomic,
    /// Read atomic, and a transaction sees the earlier ones of its client.
    StrongSessionReadAtomic,
    /// A transaction sees everything that its client did or saw before, and everything that those had seen.
    Causal,
    /// Adya's PL-2.99. It differs from serializability only in allowing phantoms in the reads of ranges.
    RepeatableRead,
    /// Each read of a counter is between the least and the greatest value that the additions allow.
    CounterBounds,
}

/// The properties of a model that is not basic.
struct ExtendedModelInfo {
    model: ConsistencyModel,
    /// The name, followed by its aliases.
    names: &'static [&'static str],
    title: &'static str,
    summary: &'static str,
    nearest: Consistency,
}

static MORE: [ExtendedModelInfo; 5] = [
    ExtendedModelInfo {
        model: ConsistencyModel::ReadAtomic,
        names: &["read-atomic", "atomic-read"],
        title: "Read atomic",
        summary: "transactions: read committed, and each sees all or none of another transaction's writes",
        nearest: Consistency::ReadCommitted,
    },
    ExtendedModelInfo {
        model: ConsistencyModel::StrongSessionReadAtomic,
        names: &["strong-session-read-atomic"],
        title: "Strong session read atomic",
        summary: "read atomic, and each transaction sees its client's earlier transactions",
        nearest: Consistency::ReadCommitted,
    },
    ExtendedModelInfo {
        model: ConsistencyModel::Causal,
        names: &["causal", "causal-cerone"],
        title: "Causally consistent",
        summary: "transactions: each sees everything that causally precedes it",
        nearest: Consistency::ReadCommitted,
    },
    ExtendedModelInfo {
        model: ConsistencyModel::RepeatableRead,
        names: &["repeatable-read", "pl-2.99"],
        title: "Repeatable read",
        summary: "transactions: serializable except for predicates; for PostgreSQL's level, use snapshot-isolation",
        nearest: Consistency::Serializable,
    },
    ExtendedModelInfo {
        model: ConsistencyModel::CounterBounds,
        names: &["counter-bounds"],
        title: "Counter reads within their bounds",
        summary: "a counter read includes every increment acknowledged before it, and none that started after it",
        nearest: Consistency::Invariant,
    },
];

/// Other names in Elle for models that are checked here. A history shows only what its transactions read, so it cannot
/// tell view or one-copy serializability from conflict serializability.
const ELLE_ALIASES: [(&str, Consistency); 4] = [
    ("view-serializable", Consistency::Serializable),
    ("1sr", Consistency::Serializable),
    ("strict-1sr", Consistency::StrictSerializable),
    ("session-serializable", Consistency::StrongSessionSerializable),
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

impl ConsistencyModel {
    /// Returns all models.
    pub fn all() -> impl Iterator<Item = Self> {
        let basic = Consistency::ALL.into_iter().map(Self::Basic);
        basic.chain(MORE.iter().map(|details| details.model))
    }

    /// Looks up a model by name or alias, in any case, also as an Elle keyword.
    pub fn named(name: &str) -> Option<Self> {
        let is_named = |known: &&str| known.eq_ignore_ascii_case(name.trim_start_matches(':'));
        let more = MORE.iter().find(|details| details.names.iter().any(is_named));
        let alias = || {
            ELLE_ALIASES
                .iter()
                .find(|(alias, _)| is_named(alias))
                .map(|(_, model)| *model)
        };
        more.map(|details| details.model)
            .or_else(|| Consistency::named(name).or_else(alias).map(Self::Basic))
    }

    /// For a model of Elle that cannot be checked, returns the closest weaker model and the closest stronger one.
    pub fn closest_to(name: &str) -> Option<[Self; 2]> {
        let is_named = |known: &&str| known.eq_ignore_ascii_case(name.trim_start_matches(':'));
        let (_, [weaker, stronger]) = ELLE_ONLY.iter().find(|(names, _)| names.iter().any(is_named))?;
        Some([Self::named(weaker)?, Self::named(stronger)?])
    }

    fn extended_info(self) -> Option<&'static ExtendedModelInfo> {
        MORE.iter().find(|details| details.model == self)
    }

    /// Returns the model itself if it is basic.
    pub fn basic(self) -> Option<Consistency> {
        match self {
            Self::Basic(model) => Some(model),
            _ => None,
        }
    }

    /// Returns the strongest basic model that this one implies.
    pub fn nearest(self) -> Consistency {
        let nearest = self.extended_info().map(|details| details.nearest);
        nearest.or(self.basic()).expect("every other model has details")
    }

    /// Returns the name in flags and files, which is also the id of the property.
    pub fn name(self) -> &'static str {
        self.extended_info()
            .map_or_else(|| self.nearest().name(), |details| details.names[0])
    }

    /// Returns the title of the property in reports.
    pub fn title(self) -> &'static str {
        self.extended_info()
            .map_or_else(|| self.nearest().title(), |details| details.title)
    }

    /// Returns a one-line summary.
    pub fn summary(self) -> &'static str {
        self.extended_info()
            .map_or_else(|| self.nearest().summary(), |details| details.summary)
    }

    /// Returns the phrase for a history that satisfies the model, such as `linearizable`.
    pub fn adjective(self) -> String {
        match self {
            Self::Basic(model) => model.adjective(),
            Self::Causal => "causally consistent".to_owned(),
            _ => format!("consistent with {}", self.name().replace('-', " ")),
        }
    }

    /// Returns the phrase for a history that violates the model, such as `not linearizable`.
    pub fn violated(self) -> String {
        match self {
            Self::Basic(model) => model.violated(),
            Self::Causal => format!("not {}", self.adjective()),
            _ => format!("{} violated", self.name().replace('-', " ")),
        }
    }
}

impl From<Consistency> for ConsistencyModel {
    fn from(model: Consistency) -> Self {
        Self::Basic(model)
    }
}

impl fmt::Display for ConsistencyModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_elle_model_is_supported_or_bounded_by_supported_models() {
        for name in ELLE_ONLY.iter().flat_map(|(names, _)| *names) {
            assert!(
                ConsistencyModel::named(name).is_none() && ConsistencyModel::closest_to(name).is_some(),
                "{name}"
            );
        }
        assert_eq!(ConsistencyModel::named(":1SR"), Some(Consistency::Serializable.into()));
        assert_eq!(ConsistencyModel::closest_to("serializable"), None);
    }
}
