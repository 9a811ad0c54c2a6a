//! Invariants of the consensus protocol, checked at each step against the events that nodes report and the contents of
//! their disks.
//!
//! An [`Auditor`] receives every event of every node ([`Evidence`]) in order. Each [`Property`] is a state machine of
//! its own, in its own file, with its source and its blind spot; it reports a violation at the event that causes it,
//! with the [state](tribunal_history::Picture) of every member. Where the durable bytes of the disks can
//! be read ([`LogReader`]), these count and not the events: a store that reports an entry as durable too early is not
//! believed.
//!
//! There are two scopes ([`Scope`]): a simulation has one order of all events, and every disk can be read. For real
//! processes there are files of evidence, each in the order of its node, and only invariants that need no common order
//! are checked.
//!
//! A node whose disk lied or lost bits is believed and not audited ([`Auditor::suspect`]): the faults of a run
//! affect a minority of disks at most, so a quorum of reliable ones remains. Invariants that fail because a majority of
//! disks is lost are not violated, and such a run must not be audited.
//!
//! Auditing is deterministic: it depends on nothing but its input, so the same events give the same findings.

mod acknowledged;
mod applied;
mod cluster_state;
mod committed;
mod committed_once;
mod completeness;
mod current_term_commit;
mod elections;
mod failed_operations;
mod kept;
mod log_matching;
mod proof;
mod read_confirmation;
mod reads;
mod recovery;
mod view;
mod votes;
mod wal;

use itertools::Itertools;
use tribunal_history::evidence::{Chain, Configuration};
use tribunal_history::text::listed;
use tribunal_history::{AnomalyClass, Evidence, Finding, LogIndex, MemberId, NodeId, Outcome, Term};

pub use proof::{IncarnationEvents, Proof, prove};
pub use tribunal_history::evidence::{Log, Member};
pub use view::{Moment, View};
pub use wal::{Changes, DurableLog, Files, Location};

/// A view of the cluster from outside, independent of the events that it reports.
pub trait LogReader {
    /// Returns the log that a node's disk durably holds; none if it cannot be read or trusted.
    fn log(&mut self, node: NodeId) -> Option<&DurableLog>;

    /// Returns whether a node is running; none if this is not known.
    fn is_up(&self, _node: NodeId) -> Option<bool> {
        None
    }
}

/// The order and completeness of the events that an auditor receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All events of all nodes in one order, each at the instant at which it happened.
    Exact,
    /// The events of each node in its own order. The order between two nodes is not known, and events that a crash kept
    /// from the file are missing.
    Recorded,
}

/// The input of a property: an event, and the cluster before it.
pub struct Scene<'a> {
    /// The node and the time of the event.
    pub moment: Moment,
    /// The event.
    pub evidence: &'a Evidence,
    /// The cluster before the event.
    pub view: &'a View,
    /// The view from outside at the time of the event.
    pub witness: &'a mut dyn LogReader,
    /// The order and completeness of the events.
    pub scope: Scope,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// A description in a sentence or two.
    pub sentence: String,
    /// The entry that it concerns.
    pub entry: Option<(LogIndex, Option<Chain>)>,
    /// The configuration that applies.
    pub configuration: Option<Configuration>,
}

impl Broken {
    fn at_entry(entry: LogIndex, chain: Option<Chain>, sentence: String) -> Self {
        Self {
            entry: Some((entry, chain)),
            ..Self::new(sentence)
        }
    }

    fn with_configuration(mut self, configuration: &Configuration) -> Self {
        self.configuration = Some(configuration.clone());
        self
    }

    fn new(sentence: String) -> Self {
        Self {
            sentence,
            entry: None,
            configuration: None,
        }
    }
}

/// An invariant of the protocol.
pub trait Property: Send {
    /// Returns its id in reports.
    fn id(&self) -> &'static str;

    /// Returns a short description for people.
    fn title(&self) -> &'static str;

    /// Returns whether the invariant can be checked on events of this scope.
    fn applies(&self, _scope: Scope) -> bool {
        true
    }

    /// Processes an event. Returns a violation if the event causes one.
    fn hear(&mut self, scene: &mut Scene<'_>) -> Option<Broken>;

    /// Processes the definite failure of a client's operation.
    fn failed(&mut self, _operation: u64) -> Option<Broken> {
        None
    }

    /// Returns the number of events that were checked.
    fn judged(&self) -> u64;
}

/// The rule of a [`Property`]. Its methods add the events that they check to `checked`.
trait Invariant: Default + Send + 'static {
    const ID: &'static str;
    const TITLE: &'static str;
    /// True if it can only be checked in [`Scope::Exact`].
    const NEEDS_ONE_ORDER: bool = false;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken>;

    fn failed(&mut self, _operation: u64, _checked: &mut u64) -> Option<Broken> {
        None
    }
}

/// An invariant, with the number of events that it checked.
#[derive(Default)]
struct CountedInvariant<I>(I, u64);

impl<I: Invariant> Property for CountedInvariant<I> {
    fn id(&self) -> &'static str {
        I::ID
    }

    fn title(&self) -> &'static str {
        I::TITLE
    }

    fn applies(&self, scope: Scope) -> bool {
        scope == Scope::Exact || !I::NEEDS_ONE_ORDER
    }

    fn hear(&mut self, scene: &mut Scene<'_>) -> Option<Broken> {
        self.0.observe(scene, &mut self.1)
    }

    fn failed(&mut self, operation: u64) -> Option<Broken> {
        self.0.failed(operation, &mut self.1)
    }

    fn judged(&self) -> u64 {
        self.1
    }
}

/// The result for a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PropertyResult {
    /// The id of the property.
    pub id: &'static str,
    /// Its description.
    pub title: &'static str,
    /// The outcome.
    pub outcome: Outcome,
    /// Number of events that were checked.
    pub judged: u64,
    /// Number of violations, of which only the first is a finding.
    pub broken: u64,
}

/// Checks the events of a cluster.
pub struct Auditor {
    scope: Scope,
    view: View,
    properties: Vec<(Box<dyn Property>, u64)>,
    findings: Vec<Finding>,
    events: u64,
}

impl Auditor {
    /// Creates an auditor with all properties that its scope allows.
    pub fn new(scope: Scope) -> Self {
        let all: Vec<Box<dyn Property>> = vec![
            Box::<CountedInvariant<acknowledged::AcknowledgedOnQuorum>>::default(),
            Box::<CountedInvariant<committed::CommittedOnQuorum>>::default(),
            Box::<CountedInvariant<current_term_commit::CommitsOwnTerm>>::default(),
            Box::<CountedInvariant<elections::OneLeaderPerTerm>>::default(),
            Box::<CountedInvariant<votes::OneVotePerTerm>>::default(),
            Box::<CountedInvariant<log_matching::LogsMatch>>::default(),
            Box::<CountedInvariant<completeness::LeaderCompleteness>>::default(),
            Box::<CountedInvariant<kept::CommittedEntriesKept>>::default(),
            Box::<CountedInvariant<recovery::RecoversDurableState>>::default(),
            Box::<CountedInvariant<applied::AppliedEntriesAgree>>::default(),
            Box::<CountedInvariant<reads::ReadIndexFresh>>::default(),
            Box::<CountedInvariant<read_confirmation::ReadsConfirmed>>::default(),
            Box::<CountedInvariant<committed_once::CommittedOnce>>::default(),
            Box::<CountedInvariant<failed_operations::FailedNeverCommitted>>::default(),
        ];
        let applicable = all.into_iter().filter(|property| property.applies(scope));
        Self {
            scope,
            view: View::default(),
            properties: applicable.map(|property| (property, 0)).collect(),
            findings: Vec::new(),
            events: 0,
        }
    }

    /// Processes an event. If the scope is exact, this must be called at the time of the event.
    pub fn hear(&mut self, moment: Moment, evidence: &Evidence, logs: &mut dyn LogReader) {
        self.events += 1;
        for (property, broken) in &mut self.properties {
            let heard = property.hear(&mut Scene {
                moment,
                evidence,
                view: &self.view,
                witness: logs,
                scope: self.scope,
            });
            if let Some(found) = heard {
                *broken += 1;
                if *broken == 1 {
                    let mut finding = violation_to_finding(property.as_ref(), found, moment.time_ns, &self.view, logs);
                    if let Evidence::Ack { revision, .. } = evidence
                        && property.id() == acknowledged::AcknowledgedOnQuorum::ID
                    {
                        finding.operations.push(acknowledged::write_seen_by_node(
                            moment.node,
                            *revision,
                            moment.time_ns,
                        ));
                    }
                    self.findings.push(finding);
                }
            }
        }
        self.view.apply_event(&moment, evidence, logs);
    }

    /// Marks a node's disk as unreliable from here on; none if it is reliable again because it was replaced.
    pub fn suspect(&mut self, node: NodeId, why: Option<String>) {
        self.view.set_disk_suspicion(node, why);
    }

    /// Processes the completion of an operation that failed without an effect.
    pub fn failed(&mut self, operation: u64, time_ns: u64, logs: &mut dyn LogReader) {
        for (property, broken) in &mut self.properties {
            if let Some(found) = property.failed(operation) {
                *broken += 1;
                if *broken == 1 {
                    let finding = violation_to_finding(property.as_ref(), found, time_ns, &self.view, logs);
                    self.findings.push(finding);
                }
            }
        }
    }

    /// Returns the state of the cluster according to the events so far.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the first violation of each property so far, in order of time.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns the results of all properties so far.
    pub fn results(&self) -> Vec<PropertyResult> {
        let check = |(property, broken): &(Box<dyn Property>, u64)| PropertyResult {
            id: property.id(),
            title: property.title(),
            outcome: match (*broken, property.judged()) {
                (0, 0) => Outcome::Vacuous,
                (0, _) => Outcome::Pass,
                _ => Outcome::Fail,
            },
            judged: property.judged(),
            broken: *broken,
        };
        self.properties.iter().map(check).collect()
    }
}

fn violation_to_finding(
    property: &dyn Property,
    broken: Broken,
    time_ns: u64,
    view: &View,
    logs: &mut dyn LogReader,
) -> Finding {
    let leader = view.leader().or_else(|| Some(view.nodes().next()?.1));
    let in_force = leader.and_then(Member::configuration).cloned();
    let configuration = broken.configuration.or(in_force);
    Finding {
        context: describe_leader(view, logs).into(),
        time_ns,
        picture: Some(cluster_state::capture_cluster_state(
            view,
            logs,
            configuration.as_ref(),
            broken.entry,
        )),
        ..Finding::new(property.id(), AnomalyClass::BrokenPromise, broken.sentence)
    }
}

fn describe_leader(view: &View, logs: &dyn LogReader) -> String {
    let leaders: Vec<String> = view
        .nodes()
        .filter(|(node, _)| logs.is_up(*node) != Some(false))
        .filter_map(|(node, member)| member.leads.map(|term| format!("{node} was the leader of term {term}")))
        .collect();
    match leaders.as_slice() {
        [] => "There was no leader at that time.".to_owned(),
        leaders => format!("At that time, {}.", leaders.join(", and ")),
    }
}

/// Returns whether a member durably holds an entry, according to its disk, or to its events if that cannot be read.
/// With `accepted`, an entry that it accepted under a later leader does not count: the leader of that term cannot have
/// counted it.
fn holds_durably(
    view: &View,
    logs: &mut dyn LogReader,
    member: MemberId,
    entry: (LogIndex, Term, Option<Chain>),
    accepted: Option<Term>,
) -> bool {
    let (index, term, chain) = entry;
    let Some(node) = view.node_of(member) else { return false };
    let Some(known) = view.node(node).filter(|known| known.member == member) else {
        return false;
    };
    match (logs.log(node), chain) {
        (Some(log), Some(chain)) => match log.holds(index, chain) {
            Some(Location::Log(under)) => accepted.is_none_or(|leader| under <= leader),
            Some(Location::Snapshot(_)) => true,
            None => false,
        },
        _ => known.says_it_holds(index, term, chain),
    }
}

/// Formats a configuration for people.
fn format_voters(view: &View, configuration: &Configuration) -> String {
    let names = |set: &Vec<MemberId>| listed(set.iter().map(|member| view.member_name(*member)).sorted());
    configuration.voters.iter().map(names).join(" and of ")
}

/// Names the voters that hold an entry, for people.
fn format_holders(configuration: &Configuration, view: &View, mut holds: impl FnMut(MemberId) -> bool) -> String {
    let voters = configuration.voters.iter().flatten().copied().sorted().dedup();
    let holders = voters.filter(|member| holds(*member));
    let names = holders.map(|member| view.member_name(member)).sorted().collect_vec();
    match names.as_slice() {
        [] => "no node has it".to_owned(),
        [one] => format!("only {one} has it"),
        several => format!("only {} have it", listed(several)),
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_members;

#[cfg(test)]
mod tests_snapshots;
