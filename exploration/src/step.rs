//! Steps of the model.
//!
//! A request and its processing are one step, and so is a response that is received at once: no message is in transit
//! between steps. This keeps the number of states small, but assumes that nodes handle late messages correctly.
//! `messages.rs` checks that assumption for votes and appends.

use std::fmt;

use crate::state::{NodeIndex, State, names_of};

/// A step of one node, or of a message between two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A node stands for election: its election timeout has passed, and a quorum would vote for it.
    Stand {
        /// The candidate.
        node: NodeIndex,
    },
    /// A node sends a pre-vote request, and learns of a later term instead.
    Learn {
        /// The node that sends the request.
        node: NodeIndex,
        /// The node that answers.
        from: NodeIndex,
    },
    /// A candidate's request for a vote arrives.
    Vote {
        /// The candidate.
        candidate: NodeIndex,
        /// The node that receives the request.
        voter: NodeIndex,
        /// True if the candidate receives the response.
        heard: bool,
    },
    /// A leader's entries arrive. A node that has them durably answers, and is counted.
    Append {
        /// The leader.
        leader: NodeIndex,
        /// The receiver.
        follower: NodeIndex,
        /// The last entry that is sent.
        upto: u8,
    },
    /// A leader's entries arrive, but the follower has a conflicting entry before them. It truncates its log from that
    /// entry on.
    Probe {
        /// The leader.
        leader: NodeIndex,
        /// The receiver.
        follower: NodeIndex,
        /// Index of the entry that differs.
        at: u8,
    },
    /// A client writes.
    Write {
        /// The leader.
        leader: NodeIndex,
    },
    /// A leader proposes a membership change that adds or removes one voter.
    Change {
        /// The leader.
        leader: NodeIndex,
        /// The node that is added or removed.
        member: NodeIndex,
    },
    /// Everything that a node has written becomes durable.
    Sync {
        /// The node.
        node: NodeIndex,
    },
    /// A node loses power and restarts with the content of its disk.
    Crash {
        /// The node.
        node: NodeIndex,
        /// The last entry on its disk.
        kept: u8,
    },
    /// A node makes a snapshot of the applied entries, and removes them from its log.
    Snapshot {
        /// The node.
        node: NodeIndex,
    },
    /// A leader's snapshot arrives, which has replaced entries of its log.
    Install {
        /// The leader.
        leader: NodeIndex,
        /// The receiver.
        follower: NodeIndex,
    },
    /// A client reads.
    Read {
        /// The leader, which receives the request.
        leader: NodeIndex,
    },
    /// A leader transfers its leadership: the other node stands for election without pre-vote.
    Transfer {
        /// The leader.
        leader: NodeIndex,
        /// The node that is to lead.
        to: NodeIndex,
    },
}

impl Step {
    /// Returns the step with other names for the nodes.
    #[must_use]
    pub fn renamed(self, names: impl Fn(NodeIndex) -> NodeIndex) -> Self {
        match self {
            Self::Stand { node } => Self::Stand { node: names(node) },
            Self::Learn { node, from } => Self::Learn {
                node: names(node),
                from: names(from),
            },
            Self::Vote {
                candidate,
                voter,
                heard,
            } => Self::Vote {
                candidate: names(candidate),
                voter: names(voter),
                heard,
            },
            Self::Append { leader, follower, upto } => Self::Append {
                leader: names(leader),
                follower: names(follower),
                upto,
            },
            Self::Probe { leader, follower, at } => Self::Probe {
                leader: names(leader),
                follower: names(follower),
                at,
            },
            Self::Write { leader } => Self::Write { leader: names(leader) },
            Self::Change { leader, member } => Self::Change {
                leader: names(leader),
                member: names(member),
            },
            Self::Sync { node } => Self::Sync { node: names(node) },
            Self::Crash { node, kept } => Self::Crash {
                node: names(node),
                kept,
            },
            Self::Snapshot { node } => Self::Snapshot { node: names(node) },
            Self::Install { leader, follower } => Self::Install {
                leader: names(leader),
                follower: names(follower),
            },
            Self::Read { leader } => Self::Read { leader: names(leader) },
            Self::Transfer { leader, to } => Self::Transfer {
                leader: names(leader),
                to: names(to),
            },
        }
    }

    /// Returns the node that acts, and the one that is reached, if there is one.
    pub fn between(self) -> (NodeIndex, Option<NodeIndex>) {
        match self {
            Self::Stand { node } | Self::Sync { node } | Self::Crash { node, .. } | Self::Snapshot { node } => {
                (node, None)
            }
            Self::Write { leader } | Self::Read { leader } => (leader, None),
            Self::Learn { node, from } => (node, Some(from)),
            Self::Vote { candidate, voter, .. } => (candidate, Some(voter)),
            Self::Append { leader, follower, .. }
            | Self::Probe { leader, follower, .. }
            | Self::Install { leader, follower } => (leader, Some(follower)),
            Self::Change { leader, member } => (leader, Some(member)),
            Self::Transfer { leader, to } => (leader, Some(to)),
        }
    }

    /// Describes a possible step, for display. Its effect depends on the state.
    pub fn words(self) -> String {
        let (one, other) = self.between();
        let one = format!("n{}", one + 1);
        let other = other.map_or_else(String::new, |other| format!("n{}", other + 1));
        match self {
            Self::Stand { .. } => format!("{one} starts an election"),
            Self::Learn { .. } => format!("{one} learns of a later term from {other}"),
            Self::Vote { heard: true, .. } => format!("{other} votes for {one}, if allowed"),
            Self::Vote { heard: false, .. } => {
                format!("{other} votes for {one}, if allowed, but the response is lost")
            }
            Self::Append { upto: 0, .. } => format!("{one} sends {other} a heartbeat"),
            Self::Append { upto, .. } => format!("{one} sends {other} its entries up to {upto}"),
            Self::Probe { at, .. } => format!("{one} finds a conflicting entry {at} on {other}, which truncates it"),
            Self::Write { .. } => format!("a client writes through {one}"),
            Self::Change { .. } => format!("{one} proposes to add or remove {other} as a voter"),
            Self::Sync { .. } => format!("{one} syncs its disk"),
            Self::Crash { kept, .. } => format!("{one} loses power and keeps the entries up to {kept}"),
            Self::Snapshot { .. } => format!("{one} takes a snapshot"),
            Self::Install { .. } => format!("{one} sends {other} its snapshot"),
            Self::Read { .. } => format!("a client reads through {one}"),
            Self::Transfer { .. } => format!("{one} transfers leadership to {other}"),
        }
    }

    /// Describes the effect of the step, for display, given the states before and after it.
    pub fn sentence(self, before: &State, after: &State) -> String {
        let name = |index: NodeIndex| format!("n{}", index + 1);
        let was = |index: NodeIndex| before.node(index);
        let is = |index: NodeIndex| after.node(index);
        let sentence = match self {
            Self::Stand { node } => format!("{} starts an election in term {}", name(node), is(node).vote.term),
            Self::Learn { node, from } => format!(
                "{} asks {} for a pre-vote and learns of term {}",
                name(node),
                name(from),
                is(node).vote.term
            ),
            Self::Vote {
                candidate,
                voter,
                heard,
            } => {
                let asks = name(candidate);
                let term = was(candidate).vote.term;
                let voted = is(voter).vote.candidate() == Some(candidate) && is(voter).vote.term == term;
                match (voted, heard) {
                    (true, true) => format!("{} votes for {asks} in term {term}", name(voter)),
                    (true, false) => format!(
                        "{} votes for {asks} in term {term}, but the response is lost",
                        name(voter)
                    ),
                    (false, _) => format!("{} does not vote for {asks} in term {term}", name(voter)),
                }
            }
            Self::Append { leader, follower, upto } => {
                let from = name(leader);
                let to = name(follower);
                let term = was(leader).vote.term;
                if !is(leader).leads() {
                    format!(
                        "{from}, the leader of term {term}, contacts {to} and learns of term {}",
                        is(leader).vote.term
                    )
                } else if was(follower).log == is(follower).log {
                    format!("{to} receives a heartbeat from {from}, the leader of term {term}")
                } else {
                    let cut = was(follower).log.common(&is(follower).log) < was(follower).log.last();
                    let cut = if cut { ", replacing its own" } else { "" };
                    format!("{to} receives the entries up to {upto} from {from}, the leader of term {term}{cut}")
                }
            }
            Self::Probe { leader, follower, .. } | Self::Install { leader, follower } if !is(leader).leads() => {
                format!(
                    "{}, the leader of term {}, contacts {} and learns of term {}",
                    name(leader),
                    was(leader).vote.term,
                    name(follower),
                    is(leader).vote.term
                )
            }
            Self::Probe { leader, follower, at } => format!(
                "{} learns from {} that its entry {at} conflicts, and truncates it",
                name(follower),
                name(leader)
            ),
            Self::Write { leader } => format!(
                "{} appends a client's write as entry {}",
                name(leader),
                is(leader).log.last()
            ),
            Self::Change { leader, member } => format!(
                "{} appends entry {}, which makes {} the voters: {} {}",
                name(leader),
                is(leader).log.last(),
                names_of(after.voters(leader)),
                name(member),
                if after.voters(leader).has(member) {
                    "joins"
                } else {
                    "leaves"
                }
            ),
            Self::Sync { node } if was(node).on_disk.is_some() => format!(
                "{} syncs its snapshot, and its log up to entry {}",
                name(node),
                is(node).durable
            ),
            Self::Sync { node } => format!("{} syncs its log up to entry {}", name(node), is(node).durable),
            Self::Crash { node, kept } if kept < was(node).snapshot => format!(
                "{} loses power before its snapshot is durable, and restarts with its log up to entry {}",
                name(node),
                is(node).log.last()
            ),
            Self::Crash { node, .. } if was(node).log == is(node).log => {
                format!("{} loses power and restarts", name(node))
            }
            Self::Crash { node, kept } => {
                format!(
                    "{} loses power and restarts with its log up to entry {kept}",
                    name(node)
                )
            }
            Self::Snapshot { node } => {
                format!("{} takes a snapshot up to entry {}", name(node), is(node).snapshot)
            }
            Self::Install { leader, follower } => {
                let from = name(leader);
                let to = name(follower);
                let upto = was(leader).snapshot;
                let term = was(leader).vote.term;
                let had = was(follower).log;
                let has = is(follower).log;
                let lost = if had.common(&has) < had.last() {
                    format!(", replacing its log up to entry {}", had.last())
                } else {
                    String::new()
                };
                format!("{to} receives a snapshot up to entry {upto} from {from}, the leader of term {term}{lost}")
            }
            Self::Read { leader } => format!(
                "a client reads through {}, the leader of term {}",
                name(leader),
                was(leader).vote.term
            ),
            Self::Transfer { leader, to } => format!(
                "{} transfers leadership to {}, which starts an election in term {}",
                name(leader),
                name(to),
                is(to).vote.term
            ),
        };
        sentence + &describe_consequences(before, after)
    }
}

/// Describes the elections, commits and reads that a step has completed, each after a semicolon.
pub(crate) fn describe_consequences(before: &State, after: &State) -> String {
    let name = |index: NodeIndex| format!("n{}", index + 1);
    let mut sentence = String::new();
    for (index, (old, new)) in (0..).zip(before.nodes.iter().zip(&after.nodes)) {
        if new.leads() && !old.leads() {
            sentence.push_str(&format!(
                "; {} becomes the leader of term {}",
                name(index),
                new.vote.term
            ));
        }
        if new.leads() && new.commit > old.commit {
            sentence.push_str(&format!("; {} commits the entries up to {}", name(index), new.commit));
        }
    }
    if before.read.is_some() && after.read.is_none() {
        sentence.push_str("; the read completes or is abandoned");
    }
    sentence
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, other) = self.between();
        let verb = match self {
            Self::Stand { .. } => "stand",
            Self::Learn { .. } => "learn",
            Self::Vote { heard: true, .. } => "vote",
            Self::Vote { heard: false, .. } => "vote-unheard",
            Self::Append { .. } => "append",
            Self::Probe { .. } => "probe",
            Self::Write { .. } => "write",
            Self::Change { .. } => "change",
            Self::Sync { .. } => "sync",
            Self::Crash { .. } => "crash",
            Self::Snapshot { .. } => "snapshot",
            Self::Install { .. } => "install",
            Self::Read { .. } => "read",
            Self::Transfer { .. } => "transfer",
        };
        write!(f, "{verb} n{}", node + 1)?;
        if let Some(other) = other {
            write!(f, " n{}", other + 1)?;
        }
        match self {
            Self::Append { upto: number, .. } | Self::Probe { at: number, .. } | Self::Crash { kept: number, .. } => {
                write!(f, " {number}")
            }
            _ => Ok(()),
        }
    }
}
