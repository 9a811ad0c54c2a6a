//! The part of the model that one search covers: a layer, its bounds, and a planted defect.
//!
//! A defect never changes the bounds. Finding it thus shows that the same search of the correct protocol could have
//! failed.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use tribunal_history::named_enum;
use tribunal_history::names::UnknownName;

use crate::defect::ModelDefect;
use crate::event::ModelState;
use crate::invariant::Invariant;
use crate::settings::{Layer, Settings};
use crate::state::{Nodes, State};

named_enum! {
    /// Part of the protocol that is explored together. It extends [`Layer`], which cannot gain variants.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum ModelLayer: Layer {
        /// See [`Layer::Basic`].
        Basic = "basic" => Layer::Basic,
        /// See [`Layer::Core`].
        Core = "core" => Layer::Core,
        /// Like `Core`, with shorter logs and the fourth term that figure 8 of the Raft paper needs.
        Failovers = "failovers" => Layer::Core,
        /// See [`Layer::Reads`].
        Reads = "reads" => Layer::Reads,
        /// See [`Layer::Members`].
        Members = "members" => Layer::Members,
        /// See [`Layer::Snapshots`].
        Snapshots = "snapshots" => Layer::Snapshots,
        /// Like `Core`, with reads, and one message at a time that is delayed, duplicated or lost.
        Messages = "messages" => Layer::Core,
    }
}

impl ModelLayer {
    /// The layers of the default check. Each of them has the steps of `Basic`.
    pub const DEFAULT: &[Self] = &[
        Self::Core,
        Self::Failovers,
        Self::Reads,
        Self::Members,
        Self::Snapshots,
        Self::Messages,
    ];

    /// Returns the layer with its default bounds.
    pub fn scope(self) -> Scope {
        let base = self.details().settings();
        let settings = match self {
            Self::Failovers => Settings {
                terms: 4,
                entries: 2,
                ..base
            },
            Self::Messages => Settings {
                terms: 2,
                entries: 2,
                has_reads: true,
                ..base
            },
            _ => base,
        };
        Scope {
            has_delays: self == Self::Messages,
            varies_founders: self == Self::Members,
            ..settings.into()
        }
    }
}

impl FromStr for ModelLayer {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Self, UnknownName> {
        let found = Self::ALL.into_iter().find(|layer| layer.name() == text);
        found.ok_or_else(|| UnknownName::new("layer", text, Self::ALL.map(Self::name)))
    }
}

/// The possible events and the bounds of a search. It extends [`Settings`], which cannot gain fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The cluster and its bounds. To plant a defect, use [`Scope::with_defect`].
    pub settings: Settings,
    defect: Option<ModelDefect>,
    /// True if a message can stay in flight while other events happen.
    pub(crate) has_delays: bool,
    /// True if the cluster can also start with one more voter. Concurrent membership changes lead to disjoint quorums
    /// only if the number of voters is even.
    varies_founders: bool,
}

impl Scope {
    /// Returns the same bounds with this planted defect, or with none.
    #[must_use]
    pub fn with_defect(mut self, defect: Option<ModelDefect>) -> Self {
        self.defect = defect;
        self.settings.defect = defect.and_then(ModelDefect::released);
        self
    }

    /// Returns the planted defect.
    pub fn defect(&self) -> Option<ModelDefect> {
        self.defect
    }

    /// Returns true if the scope has the operations that an invariant is about.
    pub fn exercises(&self, invariant: Invariant) -> bool {
        match invariant {
            Invariant::ReadIndexFresh | Invariant::ReadsConfirmed => self.settings.has_reads,
            Invariant::AcknowledgedOnQuorum => self.settings.has_writes,
            _ => true,
        }
    }

    /// Returns false if the planted defect acts in a part of the protocol that this scope leaves out.
    #[doc(hidden)]
    pub fn reaches_defect(&self) -> bool {
        self.defect.is_none_or(|defect| {
            let has_part = match defect.layer() {
                ModelLayer::Members => self.settings.has_changes,
                ModelLayer::Snapshots => self.settings.has_snapshots,
                ModelLayer::Messages => self.has_delays,
                _ => true,
            };
            has_part && self.exercises(defect.harm())
        })
    }

    /// Returns the states in which the cluster can start.
    pub(crate) fn initial_states(&self) -> Vec<ModelState> {
        self.founders()
            .map(|count| State::founded(Nodes::first(count)).into())
            .collect()
    }

    fn founders(&self) -> RangeInclusive<u8> {
        let Settings { founders, nodes, .. } = self.settings;
        founders..=founders + u8::from(self.varies_founders && founders < nodes)
    }
}

impl From<Settings> for Scope {
    fn from(settings: Settings) -> Self {
        Self {
            defect: settings.defect.map(ModelDefect::from),
            settings,
            has_delays: false,
            varies_founders: false,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (fewest, most) = self.founders().into_inner();
        let bounds = Settings {
            founders: if fewest < most { self.settings.nodes } else { fewest },
            defect: None,
            ..self.settings
        };
        write!(f, "{bounds}")?;

        if fewest < most {
            write!(f, ", {fewest} or {most} initial voters")?;
        }
        if self.has_delays {
            f.write_str(", 1 message in flight")?;
        }
        match self.defect {
            Some(defect) => write!(f, ", with the planted defect {defect}"),
            None => Ok(()),
        }
    }
}
