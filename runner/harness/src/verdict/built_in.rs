//! The list of built-in properties. `tests/tidy.rs` requires a test from both sides for each of them.

use tribunal_history::PropertyClass;

use super::Assessed;
use super::Assessment;

macro_rules! built_in {
    ($($name:ident: $class:ident, $id:literal, $title:literal;)*) => {
        /// A built-in property. One without an ID stands for a family, whose members have their own IDs and titles.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum BuiltInProperty {
            $($name),*
        }

        impl BuiltInProperty {
            #[cfg(test)]
            pub(crate) const ALL: &[(Self, PropertyClass)] = &[$((Self::$name, PropertyClass::$class)),*];

            const fn class_id_and_title(self) -> (PropertyClass, &'static str, &'static str) {
                match self {
                    $(Self::$name => (PropertyClass::$class, $id, $title)),*
                }
            }
        }
    };
}

built_in! {
    // The promises of the store
    Consistency: Safety, "", "";
    Durability: Safety, "durability", "Acknowledged writes are present at the end";
    Conditions: Safety, "conditions", "Conditional requests are decided by their condition";
    Retries: Safety, "retries", "Each add to a set is applied once";
    MembersAgree: Safety, "members-agree", "All replicas have the same data";
    OneLeader: Safety, "one-leader", "At most one node leads each term";
    Quorum: Safety, "acknowledged-on-quorum", "Writes commit only on a quorum";
    QuorumDurability: Safety, "acknowledged-writes-proved", "Each acknowledged write was durable on a majority";
    ProtocolInvariant: Safety, "", "";
    NoCrash: Safety, "no-crash", "No node crashes unexpectedly";
    NoPanic: Safety, "no-panic", "No task of the store panics";
    Recovery: Liveness, "progress-after-heal", "Every node recovers after the faults end";
    Followers: Liveness, "followers", "The followers can take over";
    FollowersCatchUp: Liveness, "followers-catch-up", "Connected followers catch up with the leader";
    MemberChanges: Liveness, "member-changes", "Member changes complete";
    MaxOutage: Liveness, "max-outage", "The cluster serves while a minority is faulty";
    SlowLinks: Liveness, "slow-links", "The cluster makes progress on slow links";
    PartialPartitions: Liveness, "partial-partitions", "A connected majority serves";
    SuccessRate: Liveness, "availability", "Operations succeed";

    // The coverage of a run
    Exercised: Coverage, "exercised", "The workload was exercised";
    EnoughOperations: Coverage, "enough-operations", "Enough operations";
    EveryFunction: Coverage, "operations", "Each kind of operation succeeded";
    CompareAndSet: Coverage, "compare-and-set", "Compare-and-set was tested";
    ResponseRules: Coverage, "response-rules", "The client's rules cover the responses to reads";
    Swaps: Coverage, "swaps", "Conditional writes succeeded";
    Ranges: Coverage, "ranges", "Ranges were read";
    ReplicasCaughtUp: Coverage, "replicas-caught-up", "The replicas caught up";
    Replicas: Coverage, "replicas", "The replicas were compared";
    Statuses: Coverage, "statuses", "Every node reported its status";
    Declarations: Coverage, "declarations", "All that the system file declares was used";
    Concurrency: Coverage, "concurrency", "Operations overlapped";
    FollowerReads: Coverage, "follower-reads", "Reads reached the followers";
    FinalReads: Coverage, "final-reads", "Every key was read on every node at the end";
    LostWrites: Coverage, "lost-writes", "Lost values could be detected";
    Faults: Coverage, "faults", "Every fault was tested";
    FaultsEffective: Coverage, "faults-effective", "Injected faults that took effect";
    Partitions: Coverage, "partitions", "Partitions dropped messages";
    PowerFailure: Coverage, "power-failure", "Power failures";
    LeaderChange: Coverage, "leader-change", "Leadership changed";
    MinorityFault: Coverage, "minority-fault", "A minority was faulty for long enough";
    QuorumProbes: Coverage, "quorum", "The quorum was probed";
    Upgraded: Coverage, "upgraded", "Every node was upgraded";
    Audited: Coverage, "audited", "Every key was read on each upgraded node";
    WholeRun: Coverage, "whole-run", "The run reached its end";
    Triggers: Coverage, "triggers", "Triggers fired";
    Interruptions: Coverage, "interruptions", "Activities were interrupted";
    CrashPoints: Coverage, "crash-points", "Crash points tried";
    Snapshots: Coverage, "snapshots", "Snapshots brought members up to date";
    VolatileDisk: Coverage, "volatile-disk", "The volatile disk was available";
    PrivateNetwork: Coverage, "private-network", "The private network was available";
    WithinLimits: Coverage, "limits", "The defaults fit the limits";

    // Crash tests
    CrashRecovery: Safety, "crash-recovery", "The node recovers from every crash state";
    CrashSituation: Coverage, "", "";
    TourStep: Coverage, "", "";
    BareQuorum: Coverage, "bare-quorum", "A bare quorum recovered alone";
    WholeCluster: Coverage, "whole-cluster", "The whole cluster was tested";
    Recordings: Coverage, "recordings", "Recordings were complete";

    // Campaigns and searches
    Cases: Coverage, "cases", "Every case was run";
    EnoughTests: Coverage, "search", "Enough tests";
    Workloads: Coverage, "workloads", "Every workload was tested";
    CrashTests: Coverage, "crash-tests", "A crash test was run";
    Tours: Coverage, "tours", "A tour was run";
    HeavyLoad: Coverage, "heavy-load", "A heavy load was tested";
    Ingredients: Coverage, "ingredients", "Every move, trigger, setting and claim was tried";

    // `tribunal quorum` and `tribunal explore`
    MajorityRecall: Safety, "majority-recall", "Every majority has all acknowledged writes";
    ModelInvariant: Safety, "", "";
    StoreFollowsModel: Safety, "store-follows-model", "The store matches the model";
    EvidenceExplained: Safety, "evidence-explained", "The model explains every event that the nodes recorded";
    ModelCoverage: Coverage, "", "";
}

/// A property, before or after it was rendered.
pub trait NamedProperty {
    fn id_and_class(&self) -> (&str, PropertyClass);
}

impl NamedProperty for Assessed {
    fn id_and_class(&self) -> (&str, PropertyClass) {
        (self.id(), self.class())
    }
}

impl NamedProperty for tribunal_history::Property {
    fn id_and_class(&self) -> (&str, PropertyClass) {
        (&self.id, self.class)
    }
}

impl<T: NamedProperty> NamedProperty for &T {
    fn id_and_class(&self) -> (&str, PropertyClass) {
        (**self).id_and_class()
    }
}

impl BuiltInProperty {
    /// Returns the ID in `report.json`.
    pub const fn id(self) -> &'static str {
        self.class_id_and_title().1
    }

    /// Returns the title in reports.
    pub const fn title(self) -> &'static str {
        self.class_id_and_title().2
    }

    /// Returns true if `property` is this one, and not a user's check with the same name.
    pub fn matches(self, property: &impl NamedProperty) -> bool {
        property.id_and_class() == (self.id(), self.class_id_and_title().0)
    }

    /// Returns the row of the report.
    pub fn property(self, assessment: Assessment) -> Assessed {
        self.property_with_name(self.id(), self.title(), assessment)
    }

    /// Returns the row of the report, under another name.
    pub fn property_with_name(self, id: &str, title: &str, assessment: Assessment) -> Assessed {
        assessment.into_property(id, title, self.class_id_and_title().0)
    }

    /// Asserts the outcomes that the check of this property gave in three situations. A coverage property cannot be
    /// violated, so it has only two: with a witness, and without one.
    #[track_caller]
    pub fn assert_expected_outcomes<const N: usize>(self, cases: [Assessed; N]) {
        use tribunal_history::Outcome::{Fail, Pass, Vacuous};

        let is_right = match (
            self.class_id_and_title().0,
            &cases.each_ref().map(|case| case.verdict())[..],
        ) {
            // These appear only if something is missing, as a request or as a default.
            (_, [Fail, Vacuous]) => matches!(self, Self::Exercised | Self::VolatileDisk),
            (_, [Vacuous]) => matches!(
                self,
                Self::PrivateNetwork
                    | Self::CompareAndSet
                    | Self::WholeCluster
                    | Self::WithinLimits
                    | Self::Declarations
            ),
            (PropertyClass::Coverage, outcomes) => matches!(outcomes, [Pass, Fail | Vacuous]),
            (_, outcomes) => outcomes == [Pass, Fail, Vacuous],
        };
        assert!(is_right, "{cases:#?}");
        assert!(
            self.id().is_empty() || cases.iter().all(|case| self.matches(case)),
            "{cases:#?}"
        );
    }
}
