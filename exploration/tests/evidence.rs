//! The rules that explain evidence are those of the model: they explain the evidence of its nodes on every trace, and
//! none of the mistakes in the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use tribunal_exploration::evidence::{Action, Unexplained, ValidationResult, Validator, validate};
use tribunal_exploration::{
    Log, ModelDefect, ModelLayer, Node, NodeIndex, Nodes, OnDisk, Scope, Search, State, Step, TraceStep, Vote, cover,
};
use tribunal_history::evidence::{Ballot, Chain, Configuration, Position, SnapshotOrigin, Stamped};
use tribunal_history::{Evidence, Incarnation, LogIndex, MemberId, NodeId, Revision, Term};

fn member(node: NodeIndex) -> MemberId {
    MemberId(u64::from(node) + 1)
}

fn name(node: NodeIndex) -> NodeId {
    NodeId(u16::from(node) + 1)
}

/// Evidence that the nodes of the model would record. Entry 0, which founded the cluster, has a term of its own.
struct Recording {
    said: Vec<(NodeIndex, Incarnation, Evidence)>,
    incarnations: [u32; 5],
    applied: [u8; 5],
    reads: u64,
}

impl Recording {
    /// Records the founding of a cluster, and then a trace.
    fn of(scope: &Scope, trace: &[TraceStep]) -> Self {
        let mut recording = Self {
            said: Vec::new(),
            incarnations: [0; 5],
            applied: [0; 5],
            reads: 0,
        };
        let mut before = scope.founded();
        for node in 0..scope.nodes {
            recording.say(node, boot(node, None, None));
            recording.say(node, configured(0, 0, before.voters(node)));
            recording.persist(node, &Log::default(), 0, 0, 0);
        }
        for taken in trace {
            recording.step(scope, &before, taken);
            before = taken.state;
        }
        recording
    }

    fn say(&mut self, node: NodeIndex, evidence: Evidence) {
        let incarnation = self.incarnations[usize::from(node)];
        self.said.push((node, Incarnation(incarnation), evidence));
    }

    fn step(&mut self, scope: &Scope, before: &State, taken: &TraceStep) {
        let (acts, reached) = taken.step.between();
        if let Step::Read { leader } = taken.step {
            self.reads += 1;
            self.say(leader, Evidence::ReadBegun { read: self.reads });
        }
        // The receiver acts first, and the sender learns of it. A node that contradicts a leader has acted before.
        for node in reached.into_iter().chain([acts]) {
            let was = before.node(node);
            let is = taken.state.node(node);
            if matches!(taken.step, Step::Crash { .. }) {
                self.crash(node, before.founders, is);
                continue;
            }
            let origin = match taken.step {
                Step::Snapshot { .. } => SnapshotOrigin::Built,
                _ => SnapshotOrigin::Received,
            };
            match (was.on_disk, is.on_disk) {
                // Everything that follows a snapshot waits for it.
                (Some(had), Some(has)) if had == has => {}
                (None, Some(_)) => self.change(node, was, &on_disk(is), origin),
                (Some(_), _) => {
                    let mut kept = *was;
                    kept.sync();
                    self.change(node, &on_disk(was), &kept, SnapshotOrigin::Received);
                    self.change(node, &kept, &on_disk(is), origin);
                }
                (None, None) => self.change(node, was, is, origin),
            }
        }
        self.read(scope, before, taken);
    }

    fn crash(&mut self, node: NodeIndex, founders: Nodes, is: &Node) {
        self.incarnations[usize::from(node)] += 1;
        self.applied[usize::from(node)] = is.snapshot;
        let vote = (is.vote.term > 0).then(|| ballot(is.vote));
        self.say(node, boot(node, vote, Some(position(&is.log, is.log.last()))));
        self.say(node, configured(0, 0, founders));
        self.configure(node, &is.log, is.snapshot);
        if is.snapshot > 0 {
            self.say(node, snapshot(is, SnapshotOrigin::Loaded));
        }
    }

    fn change(&mut self, node: NodeIndex, was: &Node, is: &Node, origin: SnapshotOrigin) {
        let mut durable = was.durable;
        let same = was.log.common(&is.log);
        let mut log = was.log;
        let is_new = is.snapshot > was.snapshot;
        let replaces = is_new && same < is.snapshot;
        if was.vote != is.vote {
            // A vote makes everything durable that was written before it.
            self.persist(node, &log, durable + 1, log.last(), was.vote.term);
            durable = log.last();
            let is_elected = is.leads() && !was.leads();
            if is_elected && was.vote.term < is.vote.term {
                self.vote(node, is.vote.established(false));
            }
            self.vote(node, is.vote);
        }
        if same < log.last() && !replaces {
            self.persist(node, &log, durable + 1, log.last(), is.vote.term);
            log.truncate(same);
            durable = same;
            let after = Some(LogIndex(u64::from(same)));
            self.say(node, Evidence::Truncate { after });
        }
        if is_new {
            self.say(node, snapshot(is, origin));
            let upto = position(&is.log, is.snapshot);
            self.say(node, Evidence::Purge { upto });
        }
        if replaces {
            durable = is.snapshot;
            log = is.log.upto(durable);
        }
        if is_new && origin != SnapshotOrigin::Built {
            self.applied[usize::from(node)] = is.snapshot;
        }
        self.configure(node, &is.log, log.last());
        self.persist(node, &is.log, durable + 1, is.durable, is.vote.term);
        if is.commit > was.commit.max(self.applied[usize::from(node)]) {
            let Position { index, term, chain } = position(&is.log, is.commit);
            let chain = Some(chain);
            self.say(node, Evidence::Commit { index, term, chain });
        }
        self.apply(node, is);
    }

    fn apply(&mut self, node: NodeIndex, is: &Node) {
        let applied = &mut self.applied[usize::from(node)];
        let entries = *applied + 1..=is.commit;
        *applied = is.commit.max(*applied);
        for Position { index, term, .. } in entries.map(|index| position(&is.log, index)) {
            let apply = Evidence::Apply {
                index,
                term,
                revision: Revision(0),
                operation: 0,
            };
            self.say(node, apply);
        }
    }

    /// Records a linearizable read: the leader receives confirmations, and answers once it has a quorum.
    fn read(&mut self, scope: &Scope, before: &State, taken: &TraceStep) {
        let (leader, index) = match (before.read, taken.step, taken.state.read) {
            (_, Step::Read { .. }, Some(_)) => return,
            (_, Step::Read { leader }, None) => (leader, before.node(leader).commit),
            (Some(read), step, _) => {
                if let Step::Append { leader, follower, .. } = step
                    && leader == read.leader
                    && taken.state.node(leader).leads()
                {
                    let by = member(follower);
                    let term = Term(u64::from(before.node(leader).vote.term));
                    // The time in this test is the number of the event.
                    let sent_ns = self.said.len() as u64;
                    self.say(leader, Evidence::Confirmed { by, term, sent_ns });
                }
                (read.leader, read.index)
            }
            (None, ..) => return,
        };
        let leads = taken.state.node(leader);
        if taken.state.read.is_none() && leads.leads() && scope.has_reads {
            let read = Evidence::ReadIndex {
                read: self.reads,
                term: Term(u64::from(leads.vote.term)),
                index: LogIndex(u64::from(index)),
                lease: false,
            };
            self.say(leader, read);
        }
    }

    fn vote(&mut self, node: NodeIndex, vote: Vote) {
        let Ballot {
            term,
            voted_for,
            committed,
        } = ballot(vote);
        let vote = Evidence::Vote {
            term,
            voted_for,
            committed,
        };
        self.say(node, vote);
    }

    fn configure(&mut self, node: NodeIndex, log: &Log, after: u8) {
        for index in after + 1..=log.last() {
            if let Some(voters) = log.entry(index).voters() {
                self.say(node, configured(index, log.entry(index).term(), voters));
            }
        }
    }

    /// Records durable entries, separately for each term.
    fn persist(&mut self, node: NodeIndex, log: &Log, from: u8, to: u8, under: u8) {
        let mut first = from;
        for index in from..=to {
            let end = position(log, index);
            if index == to || position(log, index + 1).term != end.term {
                let persist = Evidence::Persist {
                    from: LogIndex(u64::from(first)),
                    to: end.index,
                    term: end.term,
                    chain: end.chain,
                    under: Term(u64::from(under)),
                };
                self.say(node, persist);
                first = index + 1;
            }
        }
    }

    /// Checks the events as they happen.
    fn validated(&self) -> ValidationResult {
        let mut validator = Validator::default();
        for (at, (node, incarnation, evidence)) in (0..).zip(&self.said) {
            validator.observe(name(*node), *incarnation, at, &stamped(at, evidence), true);
        }
        validator.validated().clone()
    }

    /// Checks the files that the nodes would leave.
    fn validated_by_files(&self) -> ValidationResult {
        let mut files: BTreeMap<(NodeId, Incarnation), Vec<Stamped>> = BTreeMap::new();
        for (at, (node, incarnation, evidence)) in (0..).zip(&self.said) {
            files
                .entry((name(*node), *incarnation))
                .or_default()
                .push(stamped(at, evidence));
        }
        let incarnations: Vec<_> = files
            .iter()
            .map(|((node, incarnation), events)| (*node, *incarnation, events.as_slice()))
            .collect();
        validate(&incarnations)
    }
}

/// Returns a node with the content of its disk.
fn on_disk(node: &Node) -> Node {
    let Some(OnDisk { log, snapshot }) = node.on_disk else {
        return *node;
    };
    Node {
        log,
        snapshot,
        on_disk: None,
        durable: log.last(),
        commit: 0,
        ..*node
    }
}

fn snapshot(node: &Node, origin: SnapshotOrigin) -> Evidence {
    let last = position(&node.log, node.snapshot);
    Evidence::Snapshot {
        origin,
        last,
        digest: last.chain.0,
        revision: Revision(0),
        configured: None,
        configuration: voters(Nodes::first(3)),
    }
}

fn stamped(time_ns: u64, evidence: &Evidence) -> Stamped {
    Stamped {
        time_ns,
        evidence: evidence.clone(),
    }
}

fn boot(node: NodeIndex, vote: Option<Ballot>, last: Option<Position>) -> Evidence {
    Evidence::Boot {
        node: name(node),
        member: member(node),
        vote,
        last,
        purged: None,
    }
}

fn ballot(vote: Vote) -> Ballot {
    Ballot {
        term: Term(u64::from(vote.term)),
        voted_for: vote.candidate().map_or(MemberId(0), member),
        committed: vote.is_established,
    }
}

fn configured(index: u8, term: u8, who: Nodes) -> Evidence {
    Evidence::Configured {
        index: LogIndex(u64::from(index)),
        term: Term(u64::from(term)),
        configuration: voters(who),
    }
}

fn voters(who: Nodes) -> Configuration {
    Configuration {
        voters: vec![who.iter().map(member).collect()],
        learners: Vec::new(),
    }
}

/// Returns the position of an entry, with a number for everything before it in place of a hash.
fn position(log: &Log, index: u8) -> Position {
    let terms = log.upto(index);
    let terms = terms.entries().iter().map(|entry| u128::from(entry.term()));
    Position {
        index: LogIndex(u64::from(index)),
        term: Term(match index {
            0 => 0,
            index => u64::from(log.entry(index).term()),
        }),
        chain: Chain(terms.fold(1, |chain, term| chain << 3 | term)),
    }
}

fn assert_explained(validated: &ValidationResult, trace: &[TraceStep]) {
    if let Some(first) = &validated.first {
        let steps: Vec<&str> = trace.iter().map(|taken| taken.sentence.as_str()).collect();
        panic!("{first:?}\n{}", steps.join("\n"));
    }
}

/// Every transition within small bounds is explained, and together they take every action.
#[test]
fn model_traces_validate_and_cover_every_action() {
    let mut taken = BTreeSet::new();
    for (layer, terms, entries) in [
        (ModelLayer::Basic, 3, 3),
        (ModelLayer::Core, 2, 2),
        (ModelLayer::Reads, 2, 2),
        (ModelLayer::Members, 2, 2),
        (ModelLayer::Snapshots, 2, 2),
    ] {
        let scope = Scope {
            terms,
            entries,
            varies_founders: false,
            ..layer.scope()
        };
        for trace in cover(&scope).expect("within range").ways {
            let recording = Recording::of(&scope, &trace);
            let validated = recording.validated();
            assert_explained(&validated, &trace);
            assert_eq!(validated.perhaps, 0, "a crash keeps nothing here");
            taken.extend(validated.actions.into_keys());
            assert_explained(&recording.validated_by_files(), &trace);
        }
    }
    assert_eq!(taken, BTreeSet::from(Action::ALL));
}

/// Returns the first event in the shortest trace to a defect's harm that the protocol has no step for.
fn unexplained(defect: ModelDefect) -> Unexplained {
    // A recording starts with one set of voters.
    let usual = defect.layer().scope().with_defect(Some(defect));
    let scope = Scope {
        founders: usual.nodes,
        ..usual
    };
    let search = Search {
        threads: NonZeroUsize::MIN,
        until: Some(defect.harm()),
    };
    let explored = scope.explore(search, |_| true).expect("within range");
    let violations = explored.violations.into_iter();
    let harm = violations.into_iter().find(|found| found.invariant == defect.harm());
    let trace = harm.expect("it is found").steps().expect("no message is delayed");
    let validated = Recording::of(&scope, &trace).validated();
    validated.first.unwrap_or_else(|| panic!("{defect} is explained"))
}

#[test]
fn validation_locates_each_planted_defect() {
    let defects = [
        ModelDefect::VoteNotSynced,
        ModelDefect::OlderTermByCount,
        ModelDefect::ReadWithoutQuorum,
        ModelDefect::AckBeforeSync,
        ModelDefect::ChangeBeforeCommit,
        ModelDefect::ProgressMiscounted,
        ModelDefect::StaleSnapshotInstalled,
    ];
    let named = defects.map(|defect| {
        let Unexplained {
            node, said, expected, ..
        } = unexplained(defect);
        format!("{defect}: {node}: {said}; {expected}")
    });
    assert_eq!(
        named,
        [
            "vote-not-synced: n2: it started with a vote for member 0 in term 1 and a log up to entry 0; its vote for n1 in \
             term 1 was durable",
            "older-term-by-count: n1: entry 1 of term 1 is committed; the leader of term 3 may only commit entries of \
             that term by counting replicas",
            "read-without-quorum: n2: it chose read index 0 for a linearizable read as the leader of term 2; a read must \
             wait for at least the first entry of term 2",
            "ack-before-sync: n1: entry 1 of term 1 is committed; no voter had it on disk by then",
            "change-before-commit: n1: entry 2 changes the membership; it has not committed an entry in term 1 yet",
            "progress-miscounted: n1: entry 1 of term 1 is committed; of the voters, only n1 had it on disk by then",
            "stale-snapshot-installed: n2: it truncated its log after entry 1; its entry 2 matches that of the leader of term 1",
        ]
    );
}
