//! Compares the contents of the members: while clients work, and once more when all is quiet.
//!
//! While clients work, every member is asked for the hash of its keys up to the newest revision that all of them have.
//! Hashes cannot be compared if members have compacted up to different revisions, and a difference between hashes
//! proves nothing yet, since a compaction may have come in between. In both cases the keys themselves are compared.
//! When there are no more writes, members that have applied the same log must be at one revision too, and soon have
//! compacted up to the same one.
//!
//! A store without hashes is asked for its keys instead.
//!
//! `backend/process/bisect_divergence.rs` finds the request that made the members diverge. `replica_dumps.rs` compares
//! the replicas of stores without etcd's API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use itertools::Itertools as _;
use tribunal_env::{AsyncRuntime, Clock as _, Env};
use tribunal_history::{AnomalyClass, Finding, NodeId, Text, text};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::mvccpb::KeyValue;
use tribunal_workload::{Call, Client, Failure, Response, Service, ServiceResponse};

use crate::support::{counted, nanos};
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// Time limit of a request while clients work. A member answers in milliseconds; one that does not is paused, cut off
/// or down, and is left out.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// Interval between comparisons while clients work: at most a few hundred requests lie between the last time that the
/// members agreed and the first time that they differ.
const LOOK: Duration = Duration::from_millis(200);

/// Interval between polls of members that are still applying entries.
const QUIET_LOOK: Duration = Duration::from_millis(5);

/// The result of comparing the members of a run.
#[derive(Clone, Debug, Default)]
pub struct Agreement {
    /// Number of comparisons of two or more members.
    pub compared: u64,
    /// The revision of the last comparison.
    pub revision: i64,
    /// When the members last agreed, since the start of the run.
    pub agreed: Duration,
    /// The difference between the members, if there is one.
    pub difference: Option<Difference>,
    /// True if all members were compared after the last write.
    pub at_rest: bool,
    /// Why they could not be compared then, for people.
    pub trouble: Option<String>,
}

/// Members that differ.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// When the difference was seen, since the start of the run.
    pub seen: Duration,
    /// The revision at which the members were compared.
    pub revision: i64,
    /// The contents of each member at that revision.
    pub held: BTreeMap<NodeId, MemberContents>,
}

/// The contents of a member.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberContents {
    /// Its newest revision.
    pub newest: i64,
    /// The revision up to which the member has compacted, if it was asked for hashes; 0 for none.
    pub compacted: i64,
    /// All keys and values, in the order of the keys.
    pub kvs: Vec<KeyValue>,
}

/// The result of comparing members at a revision.
enum ComparisonResult {
    Same,
    /// The members hold different keys or values.
    Differ(BTreeMap<NodeId, MemberContents>),
    /// The members hold the same keys, and have compacted up to different revisions.
    CompactedDifferently(BTreeMap<NodeId, MemberContents>),
}

/// A client for each member.
pub struct Members<C> {
    clients: BTreeMap<NodeId, C>,
    /// Time limit of a response.
    within: Duration,
    has_hashes: bool,
}

/// A difference between members that was reproduced.
#[derive(Clone, Debug)]
pub struct MinimalRepro {
    /// The request after which the members differ.
    pub asked: (NodeId, Call),
    /// The finding, with the request, its result and the values that the members hold.
    pub finding: Finding,
}

impl<C: Client> Members<C> {
    /// Creates a set of members that are asked through `clients`, with a time limit for each response.
    pub fn new(clients: impl IntoIterator<Item = C>, within: Duration) -> Self {
        Self {
            within,
            clients: clients.into_iter().map(|client| (client.node(), client)).collect(),
            has_hashes: true,
        }
    }

    /// Sends the same request to each member, and returns the responses of those that could be reached.
    async fn request_from_all(&mut self, service: &Service) -> BTreeMap<NodeId, Result<ServiceResponse, Failure>> {
        let within = self.within;
        let answers = self.clients.iter_mut().map(|(node, client)| async move {
            connect(client, *node, within).await?;
            Some((*node, client.serve(service.clone(), within).await))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Returns the newest revision and the last applied index of each member.
    async fn fetch_statuses(&mut self) -> BTreeMap<NodeId, (i64, u64)> {
        let answers = self.request_from_all(&Service::Status(pb::StatusRequest {})).await;
        let read = |(node, answer)| match answer {
            Ok(ServiceResponse::Status(status)) => {
                let revision = status.header.map_or(0, |header| header.revision);
                Some((node, (revision, status.raft_applied_index)))
            }
            _ => None,
        };
        answers.into_iter().filter_map(read).collect()
    }

    /// Returns the compacted revision of each member, and its hash of the keys from there up to `revision`.
    /// Returns `None` if there are no such hashes. etcd has none at the revision of a compaction, which it can still read.
    async fn fetch_hashes(&mut self, revision: i64) -> Option<BTreeMap<NodeId, (i64, u32)>> {
        let answers = self
            .request_from_all(&Service::HashKv(pb::HashKvRequest { revision }))
            .await;
        let is_compacted = |answer| matches!(answer, &Err(Failure::Status { code: 11, .. }));
        if !answers.is_empty() && answers.values().all(is_compacted) {
            return None;
        }

        let mut hashes = BTreeMap::new();
        for (node, answer) in answers {
            match answer {
                // Before the first compaction, etcd returns -1.
                Ok(ServiceResponse::HashKv(hash)) => {
                    hashes.insert(node, (hash.compact_revision.max(0), hash.hash));
                }
                Err(Failure::Status { code: 12, .. }) => self.has_hashes = false,
                _ => {}
            }
        }
        self.has_hashes.then_some(hashes)
    }

    /// Returns the contents of each member at a revision; 0 for the newest.
    async fn fetch_contents(&mut self, revision: i64) -> BTreeMap<NodeId, MemberContents> {
        let everything = pb::RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            revision,
            serializable: true,
            ..pb::RangeRequest::default()
        };
        let within = self.within;
        let everything = &everything;
        let answers = self.clients.iter_mut().map(|(node, client)| async move {
            connect(client, *node, within).await?;
            let Ok(Response::Range(range)) = client.call(Call::Range(everything.clone()), within).await else {
                return None;
            };
            let contents = MemberContents {
                newest: range.header.map_or(0, |header| header.revision),
                compacted: 0,
                kvs: range.kvs,
            };
            Some((*node, contents))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// Compares the members at a revision; none if fewer than two can be compared.
    async fn compare(&mut self, revision: i64) -> Option<ComparisonResult> {
        let mut hashes = BTreeMap::new();
        if self.has_hashes
            && let Some(fetched) = self.fetch_hashes(revision).await
        {
            hashes = fetched;
            if hashes.len() < 2 {
                return None;
            }
            if hashes.values().all_equal() {
                return Some(ComparisonResult::Same);
            }
        }
        let mut held = self.fetch_contents(revision).await;
        for (node, held) in &mut held {
            held.compacted = hashes.get(node).map_or(0, |(compacted, _)| *compacted);
        }
        let first = held.values().next().filter(|_| held.len() > 1)?;
        let is_same = |same: fn(&MemberContents, &MemberContents) -> bool| held.values().all(|held| same(held, first));
        Some(match is_same(|one, other| one.kvs == other.kvs) {
            false => ComparisonResult::Differ(held),
            true if is_same(|one, other| one.compacted == other.compacted) => ComparisonResult::Same,
            true => ComparisonResult::CompactedDifferently(held),
        })
    }

    /// Compares the members once, while clients work.
    async fn compare_once(&mut self, now: impl Fn() -> Duration, agreement: &mut Agreement) {
        let began = now();
        let statuses = self.fetch_statuses().await;
        let Some(revision) = statuses
            .values()
            .map(|(revision, _)| *revision)
            .min()
            .filter(|_| statuses.len() > 1)
        else {
            return;
        };
        match self.compare(revision).await {
            None => return,
            // A compaction reaches the members one after the other.
            Some(ComparisonResult::Same | ComparisonResult::CompactedDifferently(_)) => agreement.agreed = began,
            Some(ComparisonResult::Differ(held)) => {
                agreement.difference = Some(Difference {
                    seen: now(),
                    revision,
                    held,
                });
            }
        }
        agreement.compared += 1;
        agreement.revision = revision;
    }

    /// Waits until all members have applied the same log, for at most `bound`, and compares everything.
    pub async fn rest<E: Env>(&mut self, env: &E, bound: Duration, agreement: &mut Agreement) {
        if self.clients.len() < 2 {
            return;
        }
        let began = env.clock().monotonic();
        let is_over = || env.clock().monotonic().saturating_sub(began) > bound;
        let mut before = BTreeMap::new();
        loop {
            let statuses = self.fetch_statuses().await;
            let is_one = statuses.values().map(|(_, applied)| applied).all_equal_value().is_ok();
            if is_one && statuses.len() == self.clients.len() && statuses == before {
                let revisions = statuses.values().map(|(revision, _)| *revision);
                let newest = revisions.clone().max().unwrap_or(0);
                let is_one = revisions.clone().all(|revision| revision == newest);
                let held = match is_one {
                    false => Some(self.fetch_contents(0).await),
                    true => match self.compare(newest).await {
                        Some(ComparisonResult::CompactedDifferently(_)) | None if !is_over() => {
                            E::Runtime::sleep(LOOK).await;
                            continue;
                        }
                        None => {
                            agreement.trouble = Some("fewer than two members returned their data".to_owned());
                            return;
                        }
                        Some(ComparisonResult::Differ(held) | ComparisonResult::CompactedDifferently(held)) => {
                            Some(held)
                        }
                        Some(ComparisonResult::Same) => None,
                    },
                };
                agreement.at_rest = true;
                agreement.compared += 1;
                agreement.revision = newest;
                agreement.difference = held.map(|held| Difference {
                    seen: env.clock().monotonic(),
                    revision: newest,
                    held,
                });
                return;
            }
            before = statuses;
            if is_over() {
                agreement.trouble = Some(match before.len() {
                    answer if answer < self.clients.len() => {
                        format!("only {answer} of {} members returned their data", self.clients.len())
                    }
                    _ => format!("the members did not apply the same log within {} s", bound.as_secs()),
                });
                return;
            }
            E::Runtime::sleep(QUIET_LOOK).await;
        }
    }

    /// Compares the members repeatedly until they differ or `is_over`. `now` returns the time since the run began.
    pub async fn watch<E: Env>(mut self, now: impl Fn() -> Duration, is_over: impl Fn() -> bool) -> Agreement {
        let mut agreement = Agreement::default();
        while !is_over() && agreement.difference.is_none() {
            self.compare_once(&now, &mut agreement).await;
            E::Runtime::sleep(LOOK).await;
        }
        agreement
    }
}

/// Connects a client to its own node; none if it was redirected, as happens when the node is no member.
async fn connect<C: Client>(client: &mut C, node: NodeId, within: Duration) -> Option<()> {
    client.connect(within).await.ok()?;
    (client.node() == node).then_some(())
}

impl Agreement {
    /// Merges the result of a later comparison into this one.
    pub(crate) fn and(self, later: Self) -> Self {
        Self {
            compared: self.compared + later.compared,
            revision: self.revision.max(later.revision),
            agreed: self.agreed.max(later.agreed),
            difference: self.difference.or(later.difference),
            at_rest: later.at_rest,
            trouble: later.trouble,
        }
    }

    /// Returns the property that all members hold the same.
    pub fn assess(&self, nodes: usize) -> Assessed {
        let when = match (self.at_rest, self.compared) {
            (false, _) => "",
            (true, 1) => " after all writes had stopped",
            (true, _) => ", the last after all writes had stopped",
        };
        BuiltInProperty::MembersAgree.property(match (&self.difference, &self.trouble) {
            (Some(difference), _) => Assessment::violated(difference.sentence()),
            (None, _) if nodes < 2 => Assessment::untested("there is only one member"),
            (None, Some(trouble)) => Assessment::undecided(trouble),
            (None, None) if self.compared > 0 && self.revision <= 1 => Assessment::untested("the members have no data"),
            (None, None) => Assessment::pass_if_observed(
                self.compared,
                |times| {
                    format!(
                        "{}{when} (revision {})",
                        times.format_with_noun("comparison"),
                        self.revision
                    )
                },
                "no two members could be compared",
            ),
        })
    }
}

impl Difference {
    /// Returns the first key that differs between the members, with the entry of each member; `None` for a member
    /// without the key.
    pub(crate) fn key(&self) -> Option<(String, BTreeMap<NodeId, Option<&KeyValue>>)> {
        let keys = self.held.values().flat_map(|held| &held.kvs).map(|kv| &kv.key);
        let keys: BTreeSet<&Bytes> = keys.collect();
        let of = |key: &Bytes| -> BTreeMap<NodeId, Option<&KeyValue>> {
            let each = self.held.iter();
            each.map(|(node, held)| (*node, held.kvs.iter().find(|kv| kv.key == *key)))
                .collect()
        };
        // A key whose values differ says more than one whose revisions differ.
        let key = keys.iter().find(|key| !is_same_value(&of(key)));
        let key = key.or_else(|| keys.iter().find(|key| !of(key).values().all_equal()))?;
        Some((String::from_utf8_lossy(key).into_owned(), of(key)))
    }

    /// Returns the finding for a difference that no request could be blamed for.
    pub(crate) fn finding(&self) -> Finding {
        let when = format!("{:.3} s", self.seen.as_secs_f64());
        let sentence = text!(
            "The replicas diverged: {} (compared at revision {} at {when}).",
            self.sentence(),
            self.revision
        );
        Finding {
            key: self.key().map(|(key, _)| key),
            time_ns: nanos(self.seen),
            ..Finding::new("members-agree", AnomalyClass::MembersDiffer, sentence)
        }
    }

    /// Describes the contents of each member, in a sentence without a full stop.
    pub(crate) fn sentence(&self) -> Text {
        let Some((key, held)) = self.key() else {
            let is_one = self.held.values().map(|held| held.newest).all_equal();
            let each = self.held.iter().map(|(node, held)| match is_one {
                true => text!("{node} has compacted up to revision {}", held.compacted),
                false => text!("{node} is at revision {}", held.newest),
            });
            return text!("the members have applied the same log, but {}", Text::join(each, ", "));
        };
        text!("{} is {}", Text::data(key), describe_differing_field(&held))
    }
}

/// Lists the members by the first field in which their entries for a key differ.
fn describe_differing_field(entries: &BTreeMap<NodeId, Option<&KeyValue>>) -> Text {
    type Describe = fn(&KeyValue) -> String;
    let fields: [Describe; 7] = [
        describe_value,
        // Values that differ only in their padding or in invalid UTF-8 look the same as text.
        |kv| format!("{} long", counted(kv.value.len(), "byte")),
        |kv| kv.value.escape_ascii().to_string().trim_end().to_owned(),
        |kv| format!("at mod_revision {}", kv.mod_revision),
        |kv| format!("at version {}", kv.version),
        |kv| format!("at create_revision {}", kv.create_revision),
        |kv| match kv.lease {
            0 => "without a lease".to_owned(),
            lease => format!("attached to lease {lease}"),
        },
    ];

    let differs = |field: &Describe| !entries.values().map(|kv| kv.map(field)).all_equal();
    let field = fields.into_iter().find(differs).unwrap_or(describe_value);
    let describe = |kv: Option<&KeyValue>| kv.map_or_else(|| "absent".to_owned(), field);
    grouped_by(entries.iter().map(|(node, kv)| (*node, describe(*kv))))
}

fn describe_value(kv: &KeyValue) -> String {
    // `--value-bytes` pads values with spaces.
    match String::from_utf8_lossy(&kv.value).trim_end() {
        "" => "empty".to_owned(),
        value => value.to_owned(),
    }
}

fn is_same_value(entries: &BTreeMap<NodeId, Option<&KeyValue>>) -> bool {
    entries.values().map(|kv| kv.map(|kv| &kv.value)).all_equal()
}

/// Lists the nodes by what they hold, such as `17 on n1, but 4 on n2 and n3`.
pub(crate) fn grouped_by(each: impl Iterator<Item = (NodeId, String)>) -> Text {
    let mut groups: Vec<(String, Vec<NodeId>)> = Vec::new();
    for (node, what) in each {
        match groups.iter_mut().find(|(known, _)| *known == what) {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((what, vec![node])),
        }
    }
    let parts = groups
        .iter()
        .map(|(what, nodes)| text!("{} on {}", Text::data(what), Text::join(nodes, " and ")));
    Text::join(parts, if groups.len() == 2 { ", but " } else { ", " })
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;

    fn contents(newest: i64, kvs: &[(&'static str, &'static str)]) -> MemberContents {
        let kv = |(key, value): &(&'static str, &'static str)| KeyValue {
            key: Bytes::from_static(key.as_bytes()),
            value: Bytes::from_static(value.as_bytes()),
            ..KeyValue::default()
        };
        MemberContents {
            newest,
            compacted: 0,
            kvs: kvs.iter().map(kv).collect(),
        }
    }

    fn difference(held: [MemberContents; 3]) -> Difference {
        Difference {
            seen: Duration::ZERO,
            revision: 7,
            held: (1..).map(NodeId).zip(held).collect(),
        }
    }

    #[test]
    fn divergence_lists_contents_of_each_member() {
        let odd = contents(7, &[("k0", "1"), ("k1", "old")]);
        let others = contents(7, &[("k0", "1"), ("k1", "new")]);
        let found = difference([odd, others.clone(), others]);
        assert_eq!(found.sentence(), "k1 is old on n1, but new on n2 and n3");
        let found = difference([
            contents(7, &[]),
            contents(7, &[("k1", "new")]),
            contents(7, &[("k1", "new")]),
        ]);
        assert_eq!(found.sentence(), "k1 is absent on n1, but new on n2 and n3");
        let found = difference(["", "47    ", "47    "].map(|value| contents(7, &[("k1", value)])));
        assert_eq!(found.sentence(), "k1 is empty on n1, but 47 on n2 and n3");
        let found = difference([contents(6, &[]), contents(7, &[]), contents(7, &[])]);
        let expected =
            "the members have applied the same log, but n1 is at revision 6, n2 is at revision 7, n3 is at revision 7";
        assert_eq!(found.sentence(), expected);
        let compacted = |compacted| MemberContents {
            compacted,
            ..contents(7, &[("k0", "1")])
        };
        let found = difference([compacted(4), compacted(6), compacted(6)]);
        let expected = "the members have applied the same log, but n1 has compacted up to revision 4, n2 has compacted up to \
                        revision 6, n3 has compacted up to revision 6";
        assert_eq!(found.sentence(), expected);
    }

    #[test]
    fn divergence_names_the_field_that_differs() {
        let sentence = |change: fn(&mut KeyValue)| {
            let mut usual = contents(7, &[("k", "")]);
            usual.kvs[0].value = Bytes::from_static(b"1\xff ");
            let mut odd = usual.clone();
            change(&mut odd.kvs[0]);
            difference([odd, usual.clone(), usual]).sentence()
        };

        assert_eq!(
            sentence(|kv| kv.mod_revision = 5),
            "k is at mod_revision 5 on n1, but at mod_revision 0 on n2 and n3"
        );
        assert_eq!(
            sentence(|kv| kv.version = 5),
            "k is at version 5 on n1, but at version 0 on n2 and n3"
        );
        assert_eq!(
            sentence(|kv| kv.create_revision = 5),
            "k is at create_revision 5 on n1, but at create_revision 0 on n2 and n3"
        );
        assert_eq!(
            sentence(|kv| kv.lease = 5),
            "k is attached to lease 5 on n1, but without a lease on n2 and n3"
        );
        assert_eq!(
            sentence(|kv| kv.value.truncate(2)),
            "k is 2 bytes long on n1, but 3 bytes long on n2 and n3"
        );
        assert_eq!(
            sentence(|kv| kv.value = Bytes::from_static(b"1\xfe ")),
            r"k is 1\xfe on n1, but 1\xff on n2 and n3"
        );
    }

    #[test]
    fn agreement_property_requires_a_comparison() {
        let verdict = |agreement: &Agreement, nodes| agreement.assess(nodes).verdict();
        let none = Agreement::default();
        assert_eq!(verdict(&none, 3), Outcome::Vacuous);
        let empty = Agreement { compared: 3, ..none };
        assert_eq!(verdict(&empty, 3), Outcome::Vacuous);
        let compared = Agreement { revision: 7, ..empty };
        assert_eq!(
            (verdict(&compared, 3), verdict(&compared, 1)),
            (Outcome::Pass, Outcome::Vacuous)
        );
        let troubled = Agreement {
            trouble: Some("no answer".to_owned()),
            ..compared.clone()
        };
        assert_eq!(verdict(&troubled, 3), Outcome::Unknown);
        let differ = Agreement {
            difference: Some(difference([contents(6, &[]), contents(7, &[]), contents(7, &[])])),
            ..troubled
        };
        assert_eq!(verdict(&differ, 3), Outcome::Fail);
    }
}
