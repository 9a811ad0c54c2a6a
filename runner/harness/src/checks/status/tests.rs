use tribunal_history::status::{Status, StatusSample};
use tribunal_history::{Incarnation, NodeId, Outcome};

use super::*;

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

fn log(samples: &[(u16, &str)]) -> StatusLog {
    let mut log = StatusLog::default();
    for (time_ns, (node, status)) in (0..).zip(samples) {
        log.add(sample(time_ns, *node, status));
    }
    log
}

#[test]
fn two_claims_to_one_term_are_a_violation() {
    // A deposed leader may go on claiming its old term, and a term may fall after a power failure.
    let correct = log(&[
        (1, "leader 1 - -"),
        (2, "leader 2 - -"),
        (1, "leader 1 5 -"),
        (2, "follower 1 - -"),
    ]);
    let broken = log(&[(1, "leader 2 - -"), (1, "follower 3 - -"), (2, "leader 2 - -")]);
    let without_terms = log(&[(1, "leader - - -"), (2, "leader - - -")]);

    assert_eq!(broken.leaders_property().detail(), "n1 and n2 both led term 2");
    BuiltInProperty::OneLeader
        .assert_expected_outcomes([correct, broken, without_terms].map(|log| log.leaders_property()));
}

#[test]
fn two_digests_at_one_index_are_a_violation() {
    let lagging = log(&[
        (1, "- - 1 a"),
        (1, "- - 2 b"),
        (1, "- - 3 c"),
        (2, "- - 1 a"),
        (2, "- - 3 c"),
    ]);
    // The conflict stays, although a snapshot repairs the replica.
    let repaired = log(&[(1, "- - 2 b"), (2, "- - 2 x"), (1, "- - 3 c"), (2, "- - 3 c")]);
    let constant = log(&[(1, "- - 1 a"), (2, "- - 1 a"), (1, "- - 2 a"), (2, "- - 2 a")]);
    BuiltInProperty::MembersAgree.assert_expected_outcomes(
        [lagging, repaired, constant].map(|log| log.digests_property(&[NodeId(1), NodeId(2)])),
    );

    let replaced = log(&[(1, "- - 2 b"), (1, "- - 2 a")]);
    assert_eq!(replaced.digests_property(&[]).verdict(), Outcome::Fail);
}

#[test]
fn node_that_escapes_a_check_is_named() {
    let nodes = [1, 2, 3].map(NodeId);
    let with_third = |third: &[(u16, &str)]| {
        let others = [(1, "- - 1 a"), (2, "- - 1 a"), (1, "- - 2 b"), (2, "- - 2 b")];
        log(&[&others[..], third].concat())
    };
    let gap = |log: &StatusLog| log.missing_statuses_property(&nodes, StatusChecks::default());

    for (third, expected) in [
        (&[][..], "n3 never returned"),
        (&[(3, "follower - - -")], "of n3 never had `applied` or `commit`"),
        (&[(3, "follower - 2 -")], "of n3 never had `applied` and `digest`"),
    ] {
        let log = with_third(third);
        let property = gap(&log).expect(expected);
        assert!(property.detail().contains(expected), "{property:?}");
        BuiltInProperty::Statuses.assert_expected_outcomes([property]);
        assert_eq!(log.digests_property(&nodes).verdict(), Outcome::Vacuous);
        assert!(log.missing_statuses_property(&nodes, StatusChecks::NONE).is_none());
    }

    let complete = with_third(&[(3, "- - 2 b")]);
    assert!(gap(&complete).is_none());
    assert_eq!(complete.digests_property(&nodes).verdict(), Outcome::Pass);
}

#[test]
fn disabled_checks_have_no_findings() {
    let log = log(&[(1, "leader 1 1 a"), (2, "leader 1 1 b")]);
    assert_eq!(log.safety_findings(StatusChecks::default()).count(), 2);
    assert_eq!(log.safety_findings(StatusChecks::NONE).count(), 0);
}

#[test]
fn stuck_follower_is_a_violation() {
    let mut cases = [(); 3].map(|()| StatusLog::default());
    cases[0].catch_ups = 2;
    cases[1].catch_ups = 2;
    cases[1].stuck = Some(StuckFollower {
        follower: sample(16_000_000_000, 2, "follower 1 4 -"),
        since_ns: 1_000_000_000,
        leader: sample(0, 1, "leader 1 9 -"),
    });

    let properties = cases.map(|log| log.catch_up_property());
    assert_eq!(
        properties[1].detail(),
        "n2 stayed at applied index 4 at least from 1.000 s to 16.000 s, although n1 had already reached 9"
    );
    BuiltInProperty::FollowersCatchUp.assert_expected_outcomes(properties);
    BuiltInProperty::Replicas.assert_expected_outcomes([never_compared_property()]);
}
