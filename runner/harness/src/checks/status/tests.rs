use rand::{RngExt as _, SeedableRng as _};
use tribunal_history::status::{Status, StatusSample};
use tribunal_history::{Incarnation, NodeId, Outcome};

use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const ROUND_NS: u64 = 100_000_000;

/// Parses `ROLE TERM APPLIED DIGEST`, in which `-` is a missing field.
pub(crate) fn sample(time_ns: u64, node: u16, text: &str) -> StatusSample {
    let words = Vec::from_iter(text.split(' ').map(|word| Some(word).filter(|word| *word != "-")));
    let mut status = Status::default();
    status.role = words[0].map(|role| serde_json::from_value(role.into()).expect("a role"));
    status.term = words[1].map(|term| term.parse().expect("a term"));
    status.applied = words[2].map(|index| index.parse().expect("an index"));
    status.digest = words[3].map(str::to_owned);
    StatusSample::new(time_ns, NodeId(node), Incarnation(0), status)
}

/// Samples three nodes ten times a second. The last round is on the quiet cluster, and an empty text is no response.
fn log(rounds: u64, mut status: impl FnMut(u64, u16) -> String) -> StatusLog {
    let mut log = StatusLog::default();
    for round in 0..rounds {
        for node in 1..=3 {
            let text = status(round, node);
            if !text.is_empty() {
                log.add(sample(round * ROUND_NS, node, &text));
            }
        }
    }
    log.quiet_since_ns = Some((rounds - 1) * ROUND_NS);
    log.catch_ups.add(NodeId(2), Ok(()));
    log.catch_ups.add(NodeId(3), Ok(()));
    log
}

fn role(leads: bool) -> &'static str {
    if leads { "leader" } else { "follower" }
}

fn healthy(round: u64, node: u16) -> String {
    format!("{} 1 {round} d{round}", role(node == 1))
}

#[test]
fn leaders_that_commit_side_by_side_are_a_violation() {
    let broken = log(100, |round, node| {
        format!(
            "{} 2 {round} -",
            role(node == 1 || node == 2 && (10..60).contains(&round))
        )
    });
    let without_terms = log(100, |round, node| format!("{} - {round} -", role(node < 3)));

    assert_eq!(broken.leaders_property(&NODES).detail(), "n1 and n2 both led term 2");
    BuiltInProperty::OneLeader
        .assert_expected_outcomes([log(100, healthy), broken, without_terms].map(|log| log.leaders_property(&NODES)));
}

#[test]
fn claims_to_one_term_that_a_convention_explains_are_a_note() {
    // n1 is cut off in round 20, applies its backlog for two seconds, and learns of n2 in round 80.
    let log = log(100, |round, node| match node {
        1 if round < 80 => format!("leader 1 {} -", round.min(40)),
        _ => format!("{} 1 {round} -", role(node == 2 && round > 22)),
    });
    let property = log.leaders_property(&NODES);
    assert_eq!(property.verdict(), Outcome::Vacuous);
    assert!(property.detail().starts_with("n1 and n2 both claimed term 1, but"));
    assert!(log.is_settled(&NODES, StatusChecks::default()));
}

#[test]
fn claims_that_outlast_the_quiet_wait_are_a_violation() {
    let mut log = log(5, |_, node| format!("{} 4 - -", role(node > 1)));
    assert!(log.leaders.confirmed.is_none() && !log.is_settled(&NODES, StatusChecks::default()));

    log.confirm_rivals(&NODES);
    assert_eq!(log.leaders_property(&NODES).detail(), "n2 and n3 both led term 4");
}

/// Returns a log in which n2 has other data in these rounds, and no node makes progress in those of `rest`.
fn diverged(rounds: std::ops::Range<u64>, rest: std::ops::Range<u64>) -> StatusLog {
    log(100, |round, node| {
        let index = if rest.contains(&round) { rest.start } else { round };
        let is_wrong = node == 2 && rounds.contains(&round);
        format!(
            "{} 1 {index} {}{index}",
            role(node == 1),
            if is_wrong { "x" } else { "d" }
        )
    })
}

#[test]
fn digests_that_differ_for_long_or_at_rest_are_a_violation() {
    let constant = log(100, |round, _| format!("- - {round} a"));
    BuiltInProperty::MembersAgree.assert_expected_outcomes(
        [log(100, healthy), diverged(10..40, 0..0), constant].map(|log| log.digests_property(&NODES)),
    );

    // The finding is at the first difference, and stays although a snapshot repairs the replica.
    let at_rest = diverged(10..16, 12..16);
    assert_eq!(at_rest.digests.divergence().map(|conflict| conflict.at), Some(10));
    let brief = diverged(10..16, 0..0).digests_property(&NODES);
    assert!(brief.verdict() == Outcome::Vacuous && brief.detail().contains("did not confirm"));
}

#[test]
fn data_that_catches_up_with_its_index_is_no_violation() {
    let log = log(200, |round, node| {
        let index = if (20..30).contains(&round) { 20 } else { round };
        let data = if node == 2 && (20..27).contains(&round) {
            19
        } else {
            index
        };
        format!("- - {index} d{data}")
    });
    assert!(log.digests.suspicion.is_some() && log.digests.divergence().is_none());
}

#[test]
fn early_agreement_does_not_cover_the_end() {
    // Entries without data keep the indexes apart, so no two samples conflict.
    let log = log(50, |round, node| {
        let data = if node == 2 && round > 40 { 99 } else { round.min(45) };
        format!("{} 1 {} d{data}", role(node == 1), round * 3 + u64::from(3 - node))
    });
    assert!(!log.is_settled(&NODES, StatusChecks::default()));
    let gap = log.statuses_property(&NODES, StatusChecks::default(), &[]);
    assert!(
        gap.detail().starts_with("no other node had the last digest of n2;"),
        "{gap:?}"
    );
}

#[test]
fn fields_from_different_moments_are_no_violation() {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    for (writes_per_round, cached_rounds) in [(1, 1), (3, 1), (30, 1), (3, 10)] {
        let mut cache = [const { String::new() }; 4];
        let late = log(3_000, |round, node| {
            if round % cached_rounds == 0 {
                let index = round * writes_per_round + rng.random_range(0..writes_per_round);
                let data = index + rng.random_range(0..2) + u64::from(node == 1);
                cache[usize::from(node)] = format!("- - {index} d{data}");
            }
            cache[usize::from(node)].clone()
        });
        assert!(late.digests.suspicion.is_some() && late.digests.divergence().is_none());
    }

    // The index is published for every 50 writes. n3 is cut off in round 60, and the writes end in round 70.
    let coarse = log(100, |round, node| {
        let data = round.min(if node == 3 { 60 } else { 70 });
        format!("- - {} d{data}", data / 50 * 50)
    });
    assert!(coarse.digests.divergence().is_none());
    let gap = coarse.statuses_property(&NODES, StatusChecks::default(), &[]);
    assert!(gap.verdict() == Outcome::Fail && gap.detail().contains("does not follow the data"));
}

#[test]
fn node_that_escapes_a_check_is_named() {
    let checks = StatusChecks::default();
    let complete = log(10, healthy);
    for (from, third, expected) in [
        (0, "", "n3 never returned a `status`;"),
        (5, "", "n3 last returned a `status` at 0.400 s"),
        (0, "follower 1 - -", "n3 never returned a `status` with `applied`"),
        (0, "follower 1 99 -", "the index in the `status` of n3 never advanced"),
        (5, "follower 1 9 -", "n3 last returned a `status` with `digest`"),
    ] {
        let log = log(10, |round, node| match node == 3 && round >= from {
            true => third.to_owned(),
            false => healthy(round, node),
        });
        let gap = log.statuses_property(&NODES, checks, &[]);
        assert!(gap.detail().contains(expected), "{gap:?}");
        BuiltInProperty::Statuses.assert_expected_outcomes([complete.statuses_property(&NODES, checks, &[]), gap]);

        assert_eq!(log.digests_property(&NODES).verdict(), Outcome::Vacuous);
        let unchecked = log.statuses_property(&NODES, StatusChecks::NONE, &[]);
        assert_eq!(unchecked.verdict(), Outcome::Pass);
    }

    let unread = complete.statuses_property(&NODES, checks, &["term", "commit"]);
    assert!(unread.detail().starts_with("the rule for `commit` never matched"));
}

#[test]
fn disabled_checks_have_no_findings() {
    let log = log(50, |round, node| format!("leader 1 {round} {node}-{round}"));
    assert_eq!(log.safety_findings(StatusChecks::default()).count(), 2);
    assert_eq!(log.safety_findings(StatusChecks::NONE).count(), 0);
}

#[test]
fn each_follower_has_to_catch_up() {
    let mut cases = [(); 3].map(|()| log(10, healthy));
    cases[1].stuck = Some(StuckFollower {
        follower: sample(16_000_000_000, 2, "follower 1 4 -"),
        since_ns: 1_000_000_000,
        leader: sample(0, 1, "leader 1 9 -"),
    });
    let slow = CatchUpGap::Slow { index: 4, target: 9 };
    cases[2].catch_ups.add(NodeId(3), Err(slow));
    cases[2].catch_ups.add(NodeId(3), Ok(()));
    let gap = cases[2].statuses_property(&NODES, StatusChecks::default(), &[]);
    assert_eq!(gap.verdict(), Outcome::Fail);

    let properties = cases.map(|log| log.catch_up_property(&NODES));
    assert_eq!(
        properties[1].detail(),
        "n2 stayed at applied index 4 at least from 1.000 s to 16.000 s, although n1 had already reached 9"
    );
    BuiltInProperty::FollowersCatchUp.assert_expected_outcomes(properties);
}

#[test]
fn leader_advances_only_if_it_commits_within_one_term() {
    let advances = |terms: [u64; 3]| {
        let mut log = StatusLog::default();
        for (index, term) in (1..).zip(terms) {
            log.add(sample(index, 1, &format!("leader {term} {index} -")));
        }
        log.advancing_leader(&(0..10))
    };
    assert_eq!([[2, 2, 2], [2, 3, 4]].map(advances), [Some(NodeId(1)), None]);
}
