//! Findings: proved violations, reduced until they can be understood.

mod evidence;
#[doc(hidden)]
pub mod stored;

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use self::evidence::{
    CitedStep, Cycle, CycleTransaction, Dependency, DependencyKind, Evidence, Excerpt, Heading, WatchViolation,
};
use crate::event::{Cause, Ending};
use crate::id::{NodeId, ProcessId, Revision, Seq, Term};
use crate::named_enum;
use crate::picture::Picture;
use crate::record::Record;
use crate::text::Text;
use crate::value::Value;

/// A violation with its smallest explanation (`findings/<n>/finding.json`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "stored::StoredFinding", into = "stored::StoredFinding")]
pub struct Finding {
    /// Id of the violated property in the report.
    pub property: String,
    /// Class of the anomaly.
    pub class: AnomalyClass,
    /// The affected key, if there is one.
    pub key: Option<String>,
    /// Description for display, in a sentence or two: keys, clients, nodes, times.
    pub sentence: Text,
    /// Circumstances in one sentence: the active faults and the leader.
    pub context: Text,
    /// The kind of its evidence.
    #[doc(hidden)]
    pub evidence: Evidence,
    /// Lines from logs and other sources that support it.
    #[doc(hidden)]
    pub excerpts: Vec<Excerpt>,
    /// The operations that cannot all be correct, in order of invocation.
    pub operations: Vec<DrawnOperation>,
    /// State of the object before the first of them, as the rest of the history leaves it.
    pub state_before: Value,
    /// The longest legal order that was found, as indexes into `operations`, with the state after each.
    pub longest_legal: Vec<Linearized>,
    /// The operations that cannot be added to that order, each with the reason.
    pub blocked: Vec<Blocked>,
    /// Extent of the reduction.
    pub minimised: Minimised,
    /// Time at which the violation was complete: the end of its last operation, in nanoseconds since the start of the
    /// run.
    pub time_ns: u64,
    /// State of the cluster at that time, if an invariant of the protocol was violated.
    pub picture: Option<Picture>,
}

impl Record for Finding {
    const FORMAT: &'static str = "tribunal-finding";
    /// Version 2 has `picture`, version 3 values that JSON cannot express. Everything else is as in version 1.
    const VERSION: u32 = 3;
    const VERSION_MIN: u32 = 1;
}

impl Finding {
    /// Creates a finding for a violation of `property`, without key, operations and time.
    pub fn new(property: impl Into<String>, class: AnomalyClass, sentence: impl Into<Text>) -> Self {
        let sentence: Text = sentence.into();
        Self {
            property: property.into(),
            class,
            key: None,
            sentence: match sentence.is_plain() {
                true => stored::parse_prose(sentence.as_str()),
                false => sentence,
            },
            context: Text::default(),
            evidence: Evidence::Order,
            excerpts: Vec::new(),
            operations: Vec::new(),
            state_before: Value::Null,
            longest_legal: Vec::new(),
            blocked: Vec::new(),
            minimised: Minimised {
                from: 0,
                to: 0,
                proved_again: false,
            },
            time_ns: 0,
            picture: None,
        }
    }

    /// Returns the sentence, followed by the edges of a dependency cycle if it has one.
    pub fn full_sentence(&self) -> Text {
        Text::join(self.lines(), " ")
    }

    /// Returns the context, followed by the excerpts from logs and other sources, each after an empty line.
    pub fn full_context(&self) -> String {
        let mut context = self.context.to_string();
        for Excerpt { heading, text } in &self.excerpts {
            let separator = if text.is_empty() { "" } else { "\n" };
            context += &format!("\n\n{heading}{separator}{text}");
        }
        context
    }

    /// Returns the sentence, and a line for each edge that it needs.
    #[doc(hidden)]
    pub fn lines(&self) -> Vec<Text> {
        let mut lines = vec![self.sentence.clone()];
        if let Evidence::Cycle(cycle) = &self.evidence
            && cycle.lists_edges
        {
            lines.extend(cycle.transactions.iter().map(|one| one.edge.sentence()));
        }
        lines
    }

    /// Returns the transactions of its dependency cycle, or none if it has other evidence.
    #[doc(hidden)]
    pub fn cycle(&self) -> &[CycleTransaction] {
        match &self.evidence {
            Evidence::Cycle(cycle) => &cycle.transactions,
            _ => &[],
        }
    }

    /// Returns true if it shows an exit or an outage. It then only explains a property that has failed without it.
    #[doc(hidden)]
    pub fn is_outage(&self) -> bool {
        matches!(self.evidence, Evidence::Exit | Evidence::Outage)
    }

    /// Adds an excerpt, unless it has no lines.
    #[doc(hidden)]
    pub fn add_excerpt(&mut self, heading: impl Into<Heading>, lines: &[String]) {
        // In a file, an empty line ends an excerpt.
        let lines = lines.iter().flat_map(|line| line.lines());
        let text = Vec::from_iter(lines.filter(|line| !line.is_empty())).join("\n");
        if !text.is_empty() {
            let heading = heading.into();
            self.excerpts.push(Excerpt { heading, text });
        }
    }

    /// Gives each client the number that `number` returns for it, if any.
    #[doc(hidden)]
    pub fn renumber_clients(&mut self, number: impl Fn(ProcessId) -> Option<ProcessId>) {
        for operation in &mut self.operations {
            operation.process = number(operation.process).unwrap_or(operation.process);
        }
        self.rewrite_texts(|text| text.with_client_numbers(&number));
    }

    /// Replaces each of its sentences.
    #[doc(hidden)]
    pub fn rewrite_texts(&mut self, rewrite: impl Fn(&Text) -> Text) {
        let mut texts = vec![&mut self.sentence, &mut self.context];
        texts.extend(self.blocked.iter_mut().map(|blocked| &mut blocked.why));
        if let Evidence::Cycle(cycle) = &mut self.evidence {
            texts.extend(cycle.transactions.iter_mut().map(|one| &mut one.edge.evidence));
        }
        for text in texts {
            *text = rewrite(text);
        }
    }

    /// Returns the indexes of the operations that are at fault: the blocked ones if there are any, all that conflict if
    /// it is unknown which one is wrong, and otherwise the one whose response completed the violation.
    pub fn culprits(&self) -> Vec<usize> {
        use AnomalyClass as Class;
        let all = 0..self.operations.len();
        let blocked = self.blocked.iter().map(|blocked| blocked.operation);
        let blocked: Vec<usize> = blocked.filter(|index| all.contains(index)).collect();
        match self.class {
            _ if !blocked.is_empty() => blocked,
            // The request that made the replicas diverge is followed by the reads that show it.
            Class::MembersDiffer => all.take(1).collect(),
            Class::LostUpdate | Class::IncompatibleOrder | Class::SessionGuarantee | Class::NotSequential => {
                all.collect()
            }
            class if class == Class::BrokenPromise || (Class::G0..=Class::G2ItemRealtime).contains(&class) => {
                all.collect()
            }
            _ => Vec::from_iter(all.max_by_key(|index| self.operations[*index].completed)),
        }
    }

    /// Returns property, class and shape: equal for findings that look like the same defect, so that scripts can tell
    /// new from known ones.
    pub fn fingerprint(&self) -> String {
        let shape: Vec<&str> = self
            .operations
            .iter()
            // An invariant identifies its defect, whichever write has met it.
            .filter(|_| self.picture.is_none())
            .map(|operation| operation.function.as_str())
            .collect();
        format!("{}/{}/{}", self.property, self.class, shape.join("-"))
    }
}

/// An operation with the data for drawing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrawnOperation {
    /// The process that sent the request.
    pub process: ProcessId,
    /// The node that received the request.
    pub node: NodeId,
    /// Name of the operation.
    pub function: String,
    /// The arguments.
    pub input: Value,
    /// The result.
    pub output: Value,
    /// Label for display, such as `write k2 = 17` or `read k2 → 17`.
    pub label: String,
    /// The outcome.
    pub ending: Ending,
    /// Reason why it did not succeed.
    pub cause: Option<Cause>,
    /// Sequence number of the invocation.
    pub invoked: Seq,
    /// Time of the invocation, in nanoseconds since the start of the run.
    pub invoked_ns: u64,
    /// Sequence number of the completion.
    pub completed: Option<Seq>,
    /// Time of the completion, in nanoseconds since the start of the run.
    pub completed_ns: Option<u64>,
    /// Revision in the response.
    pub revision: Option<Revision>,
    /// Term in the response.
    pub term: Option<Term>,
}

/// An operation in a legal order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Linearized {
    /// Index into the finding's `operations`.
    pub operation: usize,
    /// State of the object after the operation.
    pub state: Value,
}

/// An operation that cannot be added to the legal order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Blocked {
    /// Index into the finding's `operations`.
    pub operation: usize,
    /// The reason, for display.
    pub why: Text,
}

/// Extent to which a counterexample was reduced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Minimised {
    /// Number of operations on the object in the whole history.
    pub from: usize,
    /// Number of operations left.
    pub to: usize,
    /// True if another search algorithm confirmed that the remaining operations are illegal.
    pub proved_again: bool,
}

named_enum! {
    /// Classes of anomalies, by their usual names.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum AnomalyClass: &'static str {
        /// A read returned a value that an acknowledged write had already replaced.
        StaleRead = "stale-read" => "stale read",
        /// An acknowledged write left no trace.
        LostWrite = "lost-write" => "lost write",
        /// Two updates started from the same state, and one of them is lost.
        LostUpdate = "lost-update" => "lost update",
        /// A read returned a value that was never written.
        PhantomValue = "phantom-value" => "value that was never written",
        /// An operation that definitely failed took effect.
        FailedTookEffect = "failed-took-effect" => "failed operation took effect",
        /// An operation took effect, was executed again, and its response reflects its own first effect.
        ExecutedTwice = "executed-twice" => "operation executed twice",
        /// The values have a valid order, but the revisions returned with them do not: one stands for two changes, goes
        /// back, belongs to no change, or does not show what it should.
        RevisionContract = "revision-contract" => "inconsistent revisions",
        /// An invariant of the protocol was violated, whether or not clients noticed.
        BrokenPromise = "broken-promise" => "invariant violated",
        /// A cycle of transactions that overwrote each other's writes.
        G0 = "g0" => "write cycle (G0)",
        /// A transaction read a write of a failed one.
        G1a = "g1a" => "aborted read (G1a)",
        /// A transaction read a value that its writer itself overwrote before it ended.
        G1b = "g1b" => "intermediate read (G1b)",
        /// A cycle of transactions that read or overwrote each other's writes.
        G1c = "g1c" => "circular information flow (G1c)",
        /// A cycle with one anti-dependency: a transaction that missed another one's write.
        GSingle = "g-single" => "read skew (G-single)",
        /// A cycle with several anti-dependencies, none of them adjacent.
        GNonadjacent = "g-nonadjacent" => "long fork (G-nonadjacent)",
        /// A cycle with adjacent anti-dependencies.
        G2Item = "g2-item" => "write skew (G2-item)",
        /// Like [`Self::G0`], with an edge from the order of a client's transactions.
        G0Process = "g0-process" => "write cycle in session order (G0-process)",
        /// Like [`Self::G1c`], with an edge from the order of a client's transactions.
        G1cProcess = "g1c-process" => "circular information flow in session order (G1c-process)",
        /// Like [`Self::GSingle`], with an edge from the order of a client's transactions.
        GSingleProcess = "g-single-process" => "read skew in session order (G-single-process)",
        /// Like [`Self::GNonadjacent`], with an edge from the order of a client's transactions.
        GNonadjacentProcess = "g-nonadjacent-process"
            => "long fork in session order (G-nonadjacent-process)",
        /// Like [`Self::G2Item`], with an edge from the order of a client's transactions.
        G2ItemProcess = "g2-item-process" => "write skew in session order (G2-item-process)",
        /// Like [`Self::G0`], with a real-time edge: one transaction ended before the other began.
        G0Realtime = "g0-realtime" => "write cycle in real-time order (G0-realtime)",
        /// Like [`Self::G1c`], with a real-time edge: one transaction ended before the other began.
        G1cRealtime = "g1c-realtime" => "circular information flow in real-time order (G1c-realtime)",
        /// Like [`Self::GSingle`], with a real-time edge: one transaction ended before the other began.
        GSingleRealtime = "g-single-realtime" => "read skew in real-time order (G-single-realtime)",
        /// Like [`Self::GNonadjacent`], with a real-time edge: one transaction ended before the other began.
        GNonadjacentRealtime = "g-nonadjacent-realtime" => "long fork in real-time order (G-nonadjacent-realtime)",
        /// Like [`Self::G2Item`], with a real-time edge: one transaction ended before the other began.
        G2ItemRealtime = "g2-item-realtime" => "write skew in real-time order (G2-item-realtime)",
        /// A transaction contradicts itself: it does not read what it read or wrote before.
        Internal = "internal" => "transaction contradicts itself",
        /// A transaction builds on a write of a failed one.
        DirtyUpdate = "dirty-update" => "dirty update",
        /// A list has an element twice that was appended once.
        DuplicateElements = "duplicate-elements" => "duplicate elements",
        /// Two reads of a list, neither of which is a prefix of the other.
        IncompatibleOrder = "incompatible-order" => "reads disagree on the order of a list",
        /// A client saw versions of a key in an order that violates a session guarantee.
        SessionGuarantee = "session-guarantee" => "session guarantee violated",
        /// A response or an error that the API does not allow.
        WrongAnswer = "wrong-answer" => "invalid response",
        /// Members of a cluster have different data at the same revision.
        MembersDiffer = "members-differ" => "replicas diverged",
        /// A lease ended although it was renewed in time.
        LeaseEndedEarly = "lease-ended-early" => "lease expired early",
        /// A lease did not end although it was not renewed.
        LeaseNeverEnded = "lease-never-ended" => "lease never expired",
        /// A watch received an event from before its start revision.
        WatchBeforeStart = "watch-before-start" => "watch reported a revision before its start",
        /// A watch received an event twice.
        WatchRepeatedEvent = "watch-repeated-event" => "watch received an event twice",
        /// A watch received events out of the order of their revisions.
        WatchOutOfOrder = "watch-out-of-order" => "watch received events out of order",
        /// A watch received the events of one revision separately, or only some of them.
        WatchSplitRevision = "watch-split-revision" => "revision split across watch responses",
        /// A watch missed events from its start revision on.
        WatchNotResumed = "watch-not-resumed" => "watch skipped its first events",
        /// A watch missed an event between others.
        WatchMissedEvent = "watch-missed-event" => "watch missed an event",
        /// A watch received a progress notification before all events up to its revision.
        WatchProgressAhead = "watch-progress-ahead" => "watch reported progress too early",
        /// The previous value in a watch event is not the one that the key had.
        WatchWrongPrevious = "watch-wrong-previous" => "wrong previous value in a watch event",
        /// No order that respects the order of each client explains the operations.
        NotSequential = "not-sequential" => "not sequentially consistent",
        /// No order explains the operations, and no narrower class fits.
        NotLinearizable = "not-linearizable" => "not linearizable",
    }
}

impl AnomalyClass {
    /// Returns the name for display.
    pub fn title(self) -> &'static str {
        self.details()
    }
}
