//! Selects the few messages that can explain a finding, from the many thousands of a run.
//!
//! A node acts on what it has received. So the lanes show the traffic of the nodes that served the two contradicting operations,
//! the rare messages before an election, and the bursts that arrived late. Messages with the same link and the same fate
//! are one arrow, which folds the heartbeats. Other lost messages are left out, since the lanes show the cut links.

#[cfg(test)]
mod tests;
mod transfer;
mod words;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use itertools::Itertools as _;
use tribunal_history::time::moment;
use tribunal_history::{DrawnOperation, Ending, NodeId};
use tribunal_reports::{Arrow, ArrowKind, LaneStep, NodeLanes, StepKind};
use tribunal_world_process::network::Capture;

use self::transfer::Transfer;
use super::Subject;
use super::course::ClusterCourse;

/// The number of arrows of one finding, and of one of its periods.
const ARROWS_MAX: usize = 40;
const PERIOD_ARROWS_MAX: usize = 12;

/// The number of table cells in the rows of all arrows of a page. Each takes about 250 bytes.
const PAGE_CELLS_MAX: usize = 1_000;

/// The number of elections whose messages are shown, and the time before each. A leader is seen a little after it has won.
const ELECTIONS_MAX: usize = 2;
const ELECTION_LEAD_NS: u64 = 500_000_000;

/// The time before a violation without operations whose messages are shown.
const LAST_PERIOD_NS: u64 = 1_000_000_000;

/// The time before a story in which a late burst is still shown.
const BURST_LEAD_NS: u64 = 2_000_000_000;

/// The longest pause between the arrivals of a burst, and the number of bursts outside the periods.
const BURST_GAP_NS: u64 = 50_000_000;
const BURSTS_MAX: usize = 6;

/// The messages of a run, which are decoded when the first finding needs them.
pub(super) struct MessageView<'a> {
    capture: &'a Capture,
    transfers: OnceCell<Vec<Transfer>>,
    cells_left: Cell<usize>,
}

/// The messages of a run, as one finding sees them.
pub(super) struct FindingMessages<'a> {
    course: &'a ClusterCourse<'a>,
    subject: &'a Subject<'a>,
    transfers: &'a [Transfer],
    /// The time until which the capture no longer has them.
    dropped_until_ns: Option<u64>,
    cells_left: &'a Cell<usize>,
}

/// Messages on one link that are drawn as one arrow.
struct Burst<'a> {
    arrow: Arrow,
    time_ns: u64,
    /// In the order in which they were sent. There is at least one. For requests that were answered, these are the replies.
    transfers: Vec<&'a Transfer>,
    /// The start of the operation during which they arrived, if they are replies to earlier requests.
    predates_ns: Option<u64>,
}

/// Some nodes during a period, whose messages are drawn.
struct Focus {
    occasion: Occasion,
    nodes: Vec<NodeId>,
    period_ns: RangeInclusive<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Operation,
    Election,
    /// The end of a violation that has no operations.
    End,
}

impl Focus {
    fn includes(&self, one: &Transfer) -> bool {
        let is_received = self.nodes.contains(&one.to) && one.is_received_in(&self.period_ns);
        let is_sent = self.nodes.contains(&one.from) && self.period_ns.contains(&one.message.sent_ns);
        match self.occasion {
            // The replies that a node gives to others do not affect its response.
            Occasion::Operation => is_received || is_sent && one.message.request_sent_ns.is_none(),
            Occasion::Election => one.is_rare && (is_received || is_sent),
            Occasion::End => is_received || is_sent,
        }
    }

    /// Returns true if its arrows show what became of a message in the end.
    fn settles(&self, one: &Transfer) -> bool {
        self.includes(one) && (one.received_ns().is_none() || one.is_received_in(&self.period_ns))
    }
}

impl<'a> MessageView<'a> {
    pub(super) fn new(capture: &'a Capture) -> Self {
        Self {
            capture,
            transfers: OnceCell::new(),
            cells_left: Cell::new(PAGE_CELLS_MAX),
        }
    }

    pub(super) fn select<'s>(&'s self, course: &'s ClusterCourse<'s>, subject: &'s Subject<'s>) -> FindingMessages<'s> {
        let decode = || transfer::from_messages(self.capture.messages(), course);
        FindingMessages {
            course,
            subject,
            transfers: self.transfers.get_or_init(decode),
            dropped_until_ns: self.capture.dropped_until_ns(),
            cells_left: &self.cells_left,
        }
    }
}

impl<'a> FindingMessages<'a> {
    /// Returns the sentences for the story, each with its time.
    pub(super) fn sentences(&self) -> Vec<(u64, String)> {
        let mut sentences = Vec::new();
        if let Some(ns) = self.dropped_until_ns.filter(|ns| *ns >= self.subject.start_ns()) {
            let text = format!(
                "The messages until {} are no longer recorded, since the run sent too many after them.",
                moment(ns)
            );
            sentences.push((0, text));
        }

        // Nodes that share a disk or a service may never talk to each other.
        if self.transfers.is_empty() {
            return sentences;
        }
        sentences.extend(self.silent_since_ns().map(|ns| {
            let [start, end] = [ns, *self.story_ns().end()].map(moment);
            (
                ns,
                format!("From {start} until {end}, no node sent a message to another over the network."),
            )
        }));
        for (operation, period_ns) in self.operations().filter(|(one, _)| one.ending != Ending::Info) {
            let texts = self.describe_operation(operation, &period_ns);
            sentences.extend(texts.into_iter().map(|text| (*period_ns.end(), text)));
        }

        for (leader, period_ns) in self.elections() {
            // Without labels, any reply can be a vote.
            let may_be_vote =
                |one: &Transfer| one.is_rare || one.message.method.is_none() && one.message.request_sent_ns.is_some();
            let bursts = self.late_bursts(|one| one.to == leader && may_be_vote(one) && one.is_received_in(&period_ns));
            // The reply to a late request at least reports a recent state, so one that was itself late comes first.
            let rank = |burst: &Burst<'_>| (burst.arrow.kind == ArrowKind::Late, burst.time_ns);
            let last = bursts.into_iter().max_by_key(rank);
            sentences.extend(last.map(|burst| {
                let event = (format!("{leader} was seen to lead"), *period_ns.end());
                (burst.time_ns, words::tell_late(&burst, event, self.transfers))
            }));
        }
        sentences
    }

    /// Inserts the arrows between the steps.
    pub(super) fn add_to(&self, lanes: &mut NodeLanes) {
        // Each finding leaves some of the page for the later ones.
        let row_cells = self.course.nodes.len() + 2;
        let arrows_max = ARROWS_MAX.min(self.cells_left.get() / 2 / row_cells);
        let first_ns = lanes.steps.first().map_or(0, |step| step.time_ns);
        let shown = self.bursts().into_iter().filter(|burst| burst.time_ns >= first_ns);
        let shown = shown.take(arrows_max).collect_vec();
        self.cells_left.update(|left| left - shown.len() * row_cells);

        let opening_ns = lanes.steps.get(lanes.first_shown).map_or(0, |step| step.time_ns);
        lanes.first_shown += shown.iter().filter(|burst| burst.time_ns < opening_ns).count();
        for burst in shown {
            let nodes = self.course.nodes.iter();
            let mut step = LaneStep::default();
            step.time_ns = burst.time_ns;
            step.kind = StepKind::Message;
            step.text = words::describe_step(&burst);
            step.nodes = nodes.map(|node| self.course.node_at(*node, burst.time_ns)).collect();
            step.arrow = Some(burst.arrow);

            let index = lanes.steps.partition_point(|other| other.time_ns <= step.time_ns);
            lanes.steps.insert(index, step);
        }
    }

    /// Returns the bursts, with the most important ones first.
    fn bursts(&self) -> Vec<Burst<'a>> {
        let foci = self.foci();
        let is_settled = |foci: &[Focus], one: &Transfer| foci.iter().any(|focus| focus.settles(one));
        let mut bursts = Vec::new();
        for (index, focus) in foci.iter().enumerate() {
            let included = self.transfers.iter().filter(|one| focus.includes(one));
            bursts.extend(fold(
                focus,
                included.filter(|one| !is_settled(&foci[..index], one)).collect(),
            ));
        }

        let story_ns = self.story_ns();
        let late = self.late_bursts(|one| one.is_received_in(&story_ns) && !is_settled(&foci, one));
        let nearest = late
            .into_iter()
            .sorted_by_key(|burst| self.subject.distance_ns(burst.time_ns));
        bursts.extend(nearest.take(BURSTS_MAX));

        // The lanes at the time of sending show the state that a late message reports.
        let held = bursts.iter().filter(|burst| burst.arrow.kind == ArrowKind::Held);
        let held = BTreeSet::from_iter(held.flat_map(|burst| &burst.transfers).map(|one| one.message.sent_ns));
        let with_departure = |burst: Burst<'a>| {
            let is_drawn = burst.transfers.iter().any(|one| held.contains(&one.message.sent_ns));
            let departure = (burst.arrow.kind == ArrowKind::Late && !is_drawn).then(|| Burst {
                arrow: Arrow {
                    kind: ArrowKind::Held,
                    ..burst.arrow
                },
                time_ns: burst.transfers[0].message.sent_ns,
                transfers: burst.transfers.clone(),
                predates_ns: None,
            });
            [burst].into_iter().chain(departure)
        };
        bursts.into_iter().flat_map(with_departure).collect()
    }

    fn foci(&self) -> Vec<Focus> {
        let operations = self.operations().map(|(operation, period_ns)| Focus {
            occasion: Occasion::Operation,
            nodes: self.serving_nodes(operation, &period_ns),
            period_ns,
        });
        let mut foci = operations.collect_vec();
        if foci.is_empty() {
            let last_ns = self.silent_since_ns().unwrap_or(*self.story_ns().end());
            foci.push(Focus {
                occasion: Occasion::End,
                nodes: self.course.nodes.clone(),
                period_ns: last_ns.saturating_sub(LAST_PERIOD_NS)..=last_ns,
            });
        }

        foci.extend(self.elections().map(|(leader, period_ns)| Focus {
            occasion: Occasion::Election,
            nodes: vec![leader],
            period_ns,
        }));
        foci
    }

    /// Returns the time of the last message, if a violation without operations ends in a long silence.
    fn silent_since_ns(&self) -> Option<u64> {
        let end_ns = *self.story_ns().end();
        let sent_ns = self.transfers.iter().map(|one| one.message.sent_ns);
        let last_ns = sent_ns.take_while(|ns| *ns <= end_ns).last()?;
        (self.subject.origin.or(self.subject.culprit).is_none() && end_ns - last_ns > LAST_PERIOD_NS).then_some(last_ns)
    }

    fn story_ns(&self) -> RangeInclusive<u64> {
        self.subject.start_ns().saturating_sub(BURST_LEAD_NS)..=*self.subject.period_ns().end()
    }

    /// Returns the node of an operation, and then the leader to which it may have forwarded it.
    fn serving_nodes(&self, operation: &DrawnOperation, period_ns: &RangeInclusive<u64>) -> Vec<NodeId> {
        let leads = |node| self.course.node_at(node, operation.invoked_ns).status.leads(node);
        let sent = self.transfers.iter().filter(|one| one.from == operation.node);
        let asked = sent.filter(|one| one.is_request_in(period_ns));

        let leader = asked
            .map(|one| one.to)
            .unique()
            .find(|node| !leads(operation.node) && leads(*node));
        [operation.node].into_iter().chain(leader).collect()
    }

    /// Returns the operations that contradict each other, if their messages are known, each with its time.
    fn operations(&self) -> impl Iterator<Item = (&'a DrawnOperation, RangeInclusive<u64>)> {
        let operations = [self.subject.origin, self.subject.culprit].into_iter().flatten();
        operations
            .filter(|one| self.dropped_until_ns < Some(one.invoked_ns))
            .filter_map(|one| Some((one, one.invoked_ns..=one.completed_ns?)))
    }

    /// Returns the new leaders around the story, each with the time in which it has probably won.
    fn elections(&self) -> impl Iterator<Item = (NodeId, RangeInclusive<u64>)> {
        let story_ns = self.story_ns();
        let steps = self.course.steps.iter();
        steps
            .filter(|step| step.kind == StepKind::Leader && story_ns.contains(&step.time_ns))
            .sorted_by_key(|step| self.subject.distance_ns(step.time_ns))
            .filter_map(|step| Some((*step.actors.first()?, step.time_ns)))
            .map(|(leader, ns)| (leader, ns.saturating_sub(ELECTION_LEAD_NS)..=ns))
            .take(ELECTIONS_MAX)
    }

    /// Returns the selected messages that were late or whose requests were, in groups that arrived together.
    fn late_bursts(&self, selects: impl Fn(&Transfer) -> bool) -> Vec<Burst<'a>> {
        let late = self
            .transfers
            .iter()
            .filter(|one| (one.is_late() || one.has_late_request) && selects(one));
        let late = late.filter_map(|one| Some(((one.from, one.to, one.is_late()), one.received_ns()?, one)));
        let late = late
            .sorted_by_key(|(link, received_ns, _)| (*link, *received_ns))
            .collect_vec();

        let together = late.chunk_by(|earlier, later| earlier.0 == later.0 && later.1 - earlier.1 <= BURST_GAP_NS);
        let bursts = together.map(|chunk| {
            let ((from, to, is_late), time_ns, _) = chunk[0];
            let kind = if is_late { ArrowKind::Late } else { ArrowKind::Delivered };
            let transfers = chunk.iter().map(|(.., one)| *one);
            Burst {
                arrow: Arrow { from, to, kind },
                time_ns,
                transfers: transfers.sorted_by_key(|one| one.message.sent_ns).collect(),
                predates_ns: None,
            }
        });
        bursts.collect()
    }

    /// Says what the nodes of an operation had received by its response.
    fn describe_operation(&self, operation: &DrawnOperation, period_ns: &RangeInclusive<u64>) -> Vec<String> {
        let nodes = self.serving_nodes(operation, period_ns);
        let mut texts = Vec::new();
        for node in nodes.iter().copied() {
            // The leader cannot have known of a forwarded operation before a message from its node.
            let to_node = || self.transfers.iter().filter(|one| one.to == node);
            let forwarded = to_node().filter(|one| one.from == operation.node && one.is_request_in(period_ns));
            let forwarded_ns = forwarded.filter_map(|one| one.message.arrived_ns).min();
            let period_ns = &(forwarded_ns.unwrap_or(operation.invoked_ns)..=*period_ns.end());

            let received = to_node().filter(|one| one.is_received_in(period_ns)).collect_vec();
            let has_decided = nodes.last() == Some(&node);
            if has_decided {
                let peers = self.course.nodes.iter().copied().filter(|peer| *peer != node);
                texts.push(words::tell_received(operation, node, forwarded_ns, peers, &received));
            }

            // A node that has only forwarded the operation can get it wrong only with the reply to another request.
            let is_other_reply =
                |one: &&Transfer| one.message.request_sent_ns.is_some_and(|ns| ns < operation.invoked_ns);
            let suspect = self.suspect_burst(node, period_ns, &received);
            let suspect = suspect.filter(|burst| has_decided || burst.transfers.iter().any(is_other_reply));
            texts.extend(suspect.map(|mut burst| {
                burst.predates_ns = Some(operation.invoked_ns);
                let event = (format!("{} responded", operation.node), *period_ns.end());
                words::tell_late(&burst, event, self.transfers)
            }));
        }
        texts
    }

    /// Returns the late burst on which a node is most likely to have relied during an operation, in which it got `received`.
    fn suspect_burst(
        &self,
        node: NodeId,
        period_ns: &RangeInclusive<u64>,
        received: &[&Transfer],
    ) -> Option<Burst<'a>> {
        let start_ns = *period_ns.start();
        let is_new = |one: &&&Transfer| one.message.request_sent_ns.unwrap_or(one.message.sent_ns) >= start_ns;
        let news = received.iter().filter(is_new).collect_vec();
        let new_replies = news.iter().filter(|one| one.message.request_sent_ns.is_some());
        let connections = BTreeSet::from_iter(new_replies.clone().map(|one| one.message.connection));
        let have_all_replied = new_replies.map(|one| one.from).unique().count() + 1 >= self.course.nodes.len();

        let earlier_ns = start_ns.saturating_sub(BURST_LEAD_NS)..=*period_ns.end();
        let is_suspect = |one: &Transfer| {
            let is_reply = one.message.request_sent_ns.is_some();
            // A node that has nothing new may rely on what it got shortly before.
            let lacks_news = if is_reply {
                connections.is_empty()
            } else {
                news.is_empty()
            };
            // With new replies from every peer, an old one matters only if it can be mistaken for one of them.
            let can_matter = !have_all_replied || is_reply && connections.contains(&one.message.connection);
            can_matter && one.is_received_in(if lacks_news { &earlier_ns } else { period_ns })
        };

        // A reply can change what a node believes about its peer, so the last one comes before any other message.
        let has_reply = |burst: &Burst<'_>| burst.transfers.iter().any(|one| one.message.request_sent_ns.is_some());
        let bursts = self.late_bursts(|one| one.to == node && is_suspect(one));
        bursts.into_iter().max_by_key(|burst| (has_reply(burst), burst.time_ns))
    }
}

/// Folds messages by their link and their fate.
fn fold<'a>(focus: &Focus, all: Vec<&'a Transfer>) -> Vec<Burst<'a>> {
    let period_ns = &focus.period_ns;

    // A request and its reply that were both prompt are one arrow.
    let prompt = all.iter().filter(|one| !one.is_late() && one.is_received_in(period_ns));
    let (replies, requests): (Vec<&Transfer>, Vec<&Transfer>) = prompt.partition(|one| one.message.is_from_server);
    let exchanges = |transfers: Vec<&Transfer>| BTreeSet::from_iter(transfers.iter().filter_map(|one| one.exchange()));
    let answered = &exchanges(replies) & &exchanges(requests);

    let mut groups = BTreeMap::<_, Vec<&Transfer>>::new();
    for one in all {
        let is_answered = one.exchange().is_some_and(|exchange| answered.contains(&exchange));
        let (kind, from, to) = match one.received_ns() {
            None => (ArrowKind::Lost, one.from, one.to),
            Some(_) if !one.is_received_in(period_ns) && one.is_late() => (ArrowKind::Held, one.from, one.to),
            Some(_) if one.is_late() => (ArrowKind::Late, one.from, one.to),
            Some(_) if is_answered && one.message.is_from_server => (ArrowKind::Answered, one.to, one.from),
            Some(_) if is_answered || !one.is_received_in(period_ns) => continue,
            Some(_) => (ArrowKind::Delivered, one.from, one.to),
        };
        let is_old = one.message.request_sent_ns.is_some_and(|ns| ns < *period_ns.start());
        let predates = focus.occasion == Occasion::Operation && is_old && one.is_received_in(period_ns);
        groups.entry((kind, from, to, predates)).or_default().push(one);
    }

    // A request whose reply came just after the period adds nothing to those that were answered.
    let answered_links = groups
        .keys()
        .filter(|key| key.0 == ArrowKind::Answered)
        .copied()
        .collect_vec();
    for (_, from, to, _) in answered_links {
        if let Some(others) = groups.get_mut(&(ArrowKind::Delivered, from, to, false)) {
            others.retain(|one| one.is_rare || one.message.is_from_server);
        }
    }

    groups.retain(|_, transfers| !transfers.is_empty());

    let bursts = groups.into_iter().map(|((kind, from, to, predates), transfers)| {
        let time_ns = match kind {
            ArrowKind::Held | ArrowKind::Lost => transfers[0].message.sent_ns,
            _ => transfers
                .iter()
                .filter_map(|one| one.received_ns())
                .min()
                .unwrap_or_default(),
        };
        Burst {
            arrow: Arrow { from, to, kind },
            // A node runs a little before its resumption is recorded.
            time_ns: time_ns.min(period_ns.end().saturating_sub(1)),
            transfers,
            predates_ns: predates.then_some(*period_ns.start()),
        }
    });

    // What was received comes first, since only that can have caused a response.
    let is_missing = |burst: &Burst<'_>| matches!(burst.arrow.kind, ArrowKind::Held | ArrowKind::Lost);
    bursts.sorted_by_key(is_missing).take(PERIOD_ARROWS_MAX).collect()
}
